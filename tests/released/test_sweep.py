"""The accepted findings and the reports that the sweeps of releases wrote still work.

`sweeps/` has the accepted file and the JSON report that a release wrote for a test file of the sample
project, with `--cutheal-sweep-accept --cutheal-sweep-json=report.json`. Only `root` has been replaced.
"""

import json
import re
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from textwrap import indent
from typing import Any

import pytest

from cutheal.fixtures.sweep.sweep_settings import read_output_options, read_sweep_settings
from tests.released import LAST_RELEASE
from tests.sweep.sample_project import PytestRun, SampleProject
from tests.sweep.servers import running_postgresql, running_redis

RECORDED = Path(__file__).parent / "sweeps"
RELEASE_0_8 = "25037978"
SWEEPS = [
    (path.parent.name, suite)
    for suite in ("stock", "django", "flask")
    for path in sorted(RECORDED.glob(f"*/{suite}"))
]


def released_sweep(release: str, suite: str) -> PytestRun:
    return PytestRun(0, "", json.loads((RECORDED / release / suite / "report.json").read_text()))


def findings_of(sweeps: Iterable[tuple[str, str]]) -> list[Any]:
    return [
        pytest.param(suite, finding, id=f"{release}-{suite}-{finding['kind']}-{finding['fault']['id']}")
        for release, suite in sweeps
        for finding in released_sweep(release, suite).findings
    ]


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with running_redis() as port:
        yield port


@pytest.fixture(scope="module")
def postgresql_port() -> Iterator[int]:
    with running_postgresql() as port:
        yield port


@pytest.fixture
def project(suite: str, tmp_path: Path, redis_port: int, request: pytest.FixtureRequest) -> SampleProject:
    if suite == "stock":
        return SampleProject(tmp_path, redis_port)
    pytest.importorskip(suite)
    return SampleProject(tmp_path, redis_port, request.getfixturevalue("postgresql_port"))


def fields_of(value: Any, path: str = "") -> Iterator[tuple[str, type]]:
    """Yield the path and the type of every field of a JSON value."""
    yield path, type(value)
    if isinstance(value, dict):
        for name, member in value.items():
            yield from fields_of(member, f"{path}.{name}")
    elif isinstance(value, list):
        for element in value:
            yield from fields_of(element, f"{path}[]")


@pytest.mark.slow
@pytest.mark.takes_long
@pytest.mark.parametrize(("release", "suite"), SWEEPS)
@pytest.mark.essential
def test_accepted_findings_stay_accepted_and_the_report_keeps_its_fields(
    project: SampleProject, release: str, suite: str
) -> None:
    released = released_sweep(release, suite)
    shutil.copy(RECORDED / release / suite / "cutheal-accepted.toml", project.path)
    run = project.sweep(f"checks/{suite}_checks.py")
    # `buggy_restock` returns as usual once its retries are used up, and release 0.8 tried no outages.
    expected = [("lost_write", "refuse")] if (release, suite) == (RELEASE_0_8, "stock") else []
    assert [(item["kind"], item["fault"]["kind"]) for item in run.findings if item["is_new"]] == expected
    assert (run.exit_code, run.report["new_findings"]) == (len(expected), len(expected))
    assert (run.report["stale_accepted"], run.report["unchecked_accepted"]) == ([], [])
    kinds = {
        key: finding["kind"] for finding in run.findings for key in (finding["key"], *finding["earlier_keys"])
    }
    assert {finding["key"]: finding["kind"] for finding in released.findings}.items() <= kinds.items()

    assert run.report["format"] == released.report["format"]
    fields = set(fields_of(run.report))
    old_fields = set(fields_of(released.report))
    assert {path for path, _ in old_fields} - {path for path, _ in fields} == set()
    assert {(path, kind) for path, kind in old_fields - fields if kind is not type(None)} == set()


def assert_shows(run: PytestRun, finding: dict[str, Any]) -> None:
    """An unsafe retry fails the test's own assertion. The other kinds are named by the checks."""
    sign = "AssertionError" if finding["kind"] == "unsafe_retry" else finding["kind"].replace("_", " ")
    assert run.exit_code == 1
    assert "never fired" not in run.output
    assert sign.lower() in run.output.lower()


@pytest.mark.slow
@pytest.mark.takes_long
@pytest.mark.parametrize(("suite", "finding"), findings_of(SWEEPS))
def test_a_released_fault_id_still_shows_its_bug(project: SampleProject, finding: dict[str, Any]) -> None:
    assert_shows(project.reproduce(finding), finding)


@pytest.mark.slow
@pytest.mark.takes_long
@pytest.mark.parametrize(("suite", "finding"), findings_of([(LAST_RELEASE, "stock")]))
def test_a_mark_of_the_last_release_still_shows_its_bug(
    project: SampleProject, finding: dict[str, Any]
) -> None:
    path, *_, name = finding["test"].partition("[")[0].split("::")
    source = (project.path / path).read_text()
    definition = re.search(rf"^( *)def {name}\(", source, re.MULTILINE)
    mark = indent(finding["mark"], definition[1])
    project.write(path, "import pytest\n" + source.replace(definition[0], f"{mark}\n{definition[0]}"))
    assert_shows(project.pytest(finding["test"]), finding)


def test_released_options_keep_their_meaning(pytester: pytest.Pytester) -> None:
    config = pytester.parseconfig(
        "--cutheal-sweep",
        "--cutheal-sweep-deep",
        "--cutheal-sweep-accept",
        "--cutheal-sweep-accepted=known.toml",
        "--cutheal-sweep-budget=90s",
        "--cutheal-sweep-only=stock.py",
        "--cutheal-sweep-servers=127.0.0.1:6379",
        "--cutheal-sweep-bodies",
        "--cutheal-sweep-json=sweep.json",
        "--cutheal-sweep-html=sweep.html",
    )
    settings, output = read_sweep_settings(config), read_output_options(config)
    assert (settings.is_deep, settings.budget_real_s, settings.only) == (True, 90, ("stock.py",))
    assert (settings.worker.other_servers, settings.worker.keeps_bodies) == (["127.0.0.1:6379"], True)
    paths = (output.accepted_path, output.json_path, output.html_path)
    assert [path.name for path in paths] == ["known.toml", "sweep.json", "sweep.html"]
    assert (output.accept, output.is_strict) == (True, False)


def test_released_ini_settings_keep_their_meaning(pytester: pytest.Pytester) -> None:
    pytester.makeini("[pytest]\ncutheal_sweep_only = POST /orders\ncutheal_sweep_budget = 1h")
    settings = read_sweep_settings(pytester.parseconfig("--cutheal-sweep"))
    assert (settings.only, settings.budget_real_s) == (("POST /orders",), 3600)
