"""`cutheal replay` reruns a failed test under the same faults, and rejects invalid bundles."""

import json
import shutil
import sys
from contextlib import chdir
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.schedule import OnLog, Schedule, SchedulePlan
from cutheal.harness.machine.deterministic.kernel import VARIABLE, platform_problem
from cutheal.harness.search.deterministic_runner import RECORDED_TASK_FILE, DeterministicRunner, GuestTask
from cutheal.harness.search.replay_case import InvalidBundle, ReplayCase, fingerprint
from cutheal.harness.search.replay_project import in_current_project
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from tests.fixtures.conftest import InnerRun

CUT_OFF = """
    def test_hears_all(cluster):
        with cluster.nemesis(seed=3, faults=["partition"], for_s=12) as rounds:
            for _ in rounds:
                cluster.run_for(1)
                assert not cluster.links.describe_cut_links()
    """


def test_a_replay_injects_the_faults_in_the_bundle_including_edits(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    result = inner("--cluster-seed=5", test=CUT_OFF)
    result.assert_outcomes(failed=1)
    [bundle] = Path(inner.pytester.path, ".pytest_cache", "d", "cutheal").glob("*/")
    assert f"cutheal replay {bundle} --runs 20" in result.stdout.str()
    assert cli.main(["replay", str(bundle), "--runs", "2", "-n", "2", "--json"]) == ExitCode.FAILED
    result = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert (result["failed"], result["runs"]) == (2, 2)
    assert list(result["reasons"]) == ["AssertionError: assert not cluster.links.describe_cut_links()"]

    written = bundle / "schedule.json"
    case = json.loads(written.read_text())
    assert case["blocks"][0]["faults"]
    case["blocks"][0]["faults"] = []
    written.write_text("\ufeff" + json.dumps(case, indent=1).replace("\n", "\r\n"), encoding="utf-8")
    assert cli.main(["replay", str(bundle), "--runs", "1"]) == ExitCode.OK

    # A fault that this cluster does not support makes the run inconclusive.
    case["blocks"][0]["faults"] = [{"fault": "power", "at_s": 1, "for_s": 1, "node": "s1"}]
    written.write_text(json.dumps(case))
    assert cli.main(["replay", str(bundle), "--runs", "1"]) == ExitCode.INCONCLUSIVE


@pytest.mark.skipif(bool(platform_problem()), reason=platform_problem() or "")
def test_a_deterministic_replay_reuses_the_recorded_request_while_it_gives_the_same_faults(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The recorded request has only a seed, from which an edited test generates other faults."""
    found, other = ((SchedulePlan(nodes=("s1", "s2", "s3"), for_s=60).generate(seed),) for seed in (7, 8))
    case = ReplayCase(
        test="test_shop.py::test_it", arguments=("test_shop.py::test_it",), directory="/", blocks=found
    )
    task = GuestTask(arguments=("test_shop.py",), seed=1, request=RunRequest(seed=3))
    (tmp_path / RECORDED_TASK_FILE).write_bytes(msgspec.json.encode((task, case)))

    def requests_for(written: ReplayCase, generated: tuple[Schedule, ...]) -> list[RunRequest]:
        requested: list[RunRequest] = []

        def run(_runs: DeterministicRunner, request: RunRequest) -> RunReport:
            requested.append(request)
            return RunReport(
                request=request, outcome=RunOutcome.FAILED, played=request.schedules or generated
            )

        monkeypatch.setenv(VARIABLE, sys.executable)
        monkeypatch.setattr(DeterministicRunner, "_run", run)
        (tmp_path / "schedule.json").write_text(written.to_json())
        assert cli.main(["replay", str(tmp_path), "--deterministic", "--runs", "1"]) == ExitCode.FAILED
        return requested

    assert requests_for(case, generated=found) == [task.request]
    assert requests_for(case, generated=other) == [task.request, RunRequest(schedules=found)]
    assert requests_for(replace(case, blocks=other), generated=found) == [RunRequest(schedules=other)]
    assert requests_for(replace(case, arguments=("-x",)), generated=found) == [RunRequest(schedules=found)]


def test_the_fingerprint_depends_on_the_outcome_even_without_logs(tmp_path: Path) -> None:
    silent = [tmp_path / "s1.log"]
    assert fingerprint(silent, "failed") != fingerprint(silent, "passed")


def test_a_directory_name_that_is_not_utf8_can_be_recorded() -> None:
    assert "Pr" in ReplayCase(test="t", arguments=(), directory="/Pr\udcfcf").to_json()


def test_a_path_that_is_not_a_bundle_is_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["replay", str(tmp_path)]) == ExitCode.USAGE_ERROR
    assert str(tmp_path / "schedule.json") in capsys.readouterr().err
    (tmp_path / "schedule.json").write_text('{"test": "t", "arguments": [], "folder": 3}')
    with pytest.raises(InvalidBundle, match="folder"):
        ReplayCase.read(tmp_path)


def block(for_s: float = 10, at_s: float = 0) -> dict[str, object]:
    fault = {"fault": "kill", "node": "s1", "at_s": at_s, "for_s": 1}
    return {"nodes": ["s1"], "for_s": for_s, "faults": [fault]}


@pytest.mark.parametrize("command", ["replay", "minimize"])
@pytest.mark.parametrize(
    ("fields", "limit"),
    [
        ({"blocks": [block(for_s=1e12)]}, "86400"),
        ({"blocks": [block(for_s=-1)]}, "86400"),
        ({"blocks": [block(at_s=1e12)]}, "86400"),
        ({"earlier": [{"blocks": [block(for_s=1e12)]}]}, "86400"),
        ({"speed": 0}, "20"),
        ({"unknown": json.loads("[" * 200 + "]" * 200)}, "100"),
    ],
)
def test_a_schedule_beyond_a_limit_is_refused_in_one_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str, fields: dict[str, object], limit: str
) -> None:
    case = {"test": "test_it.py", "arguments": ["test_it.py"], "folder": str(tmp_path), **fields}
    (tmp_path / "schedule.json").write_text(json.dumps(case))
    assert cli.main([command, str(tmp_path)]) == ExitCode.USAGE_ERROR
    [line] = capsys.readouterr().err.splitlines()
    assert limit in line.partition("schedule.json")[2]


def test_an_oversized_or_deeply_nested_schedule_is_refused(tmp_path: Path) -> None:
    (tmp_path / "schedule.json").write_bytes(b" " * (65 * 2**20))
    with pytest.raises(InvalidBundle, match="64 MiB"):
        ReplayCase.read(tmp_path)
    with pytest.raises(ValueError, match="100"):
        Schedule.from_json('{"faults": [{"sides": ' + "[" * 100_000)


def test_a_failure_is_recognized_by_the_exception_name_of_an_earlier_release(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    wait = "cluster.wait_until(lambda: False, bool, within_s=1)"
    inner.prepare(test=f"@pytest.mark.cluster(nodes=1)\ndef test_it(cluster):\n    {wait}")
    directory = inner.pytester.path
    for old_name, same in (("NotReached", 1), ("Unsure", 0)):
        case = ReplayCase(
            test="it", arguments=("test_inner.py",), directory=str(directory), reason=f"{old_name}: {wait}"
        )
        (directory / "schedule.json").write_text(case.to_json())
        assert cli.main(["replay", str(directory), "--runs=1", "--json"]) == ExitCode.FAILED
        assert json.loads(capsys.readouterr().out)["same_failure"] == same


def test_a_missing_test_or_directory_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    case = ReplayCase(test="gone", arguments=("test_gone.py::test_it",), directory=str(tmp_path))
    (tmp_path / "schedule.json").write_text(case.to_json())
    assert cli.main(["replay", str(tmp_path), "--runs", "1"]) == ExitCode.USAGE_ERROR
    assert "test_gone.py" in capsys.readouterr().err
    (tmp_path / "schedule.json").write_text(case.to_json().replace(str(tmp_path), "/no directory"))
    assert cli.main(["replay", str(tmp_path), "--runs", "1"]) == ExitCode.USAGE_ERROR
    assert "/no directory" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("started_in", "argument", "current", "expected"),
    [
        ("shop", "tests/test_it.py", ".", (".", "tests/test_it.py")),
        ("shop", "tests/test_it.py", "tests", (".", "tests/test_it.py")),
        ("shop/tests", "test_it.py", ".", ("tests", "test_it.py")),
        ("shop/tests", "test_it.py", "tests", ("tests", "test_it.py")),
        (".", "shop/tests/test_it.py", ".", (".", "tests/test_it.py")),
        ("other", "../shop/tests/test_it.py", ".", (".", "tests/test_it.py")),
    ],
)
def test_the_current_project_is_found_from_any_of_its_directories(
    tmp_path: Path, started_in: str, argument: str, current: str, expected: tuple[str, str]
) -> None:
    for checkout in ("shop", "fixed"):
        (tmp_path / checkout / ".git").mkdir(parents=True)
        (tmp_path / checkout / "tests").mkdir()
        (tmp_path / checkout / "tests/test_it.py").touch()
    recorded = ReplayCase(
        test="tests/test_it.py::test_it",
        arguments=(f"{argument}::test_it",),
        directory=str(tmp_path / started_in),
    )
    with chdir(tmp_path / "fixed" / current):
        case = in_current_project(recorded)
    assert case is not None
    assert (Path(case.directory), case.arguments) == (
        tmp_path / "fixed" / expected[0],
        (f"{expected[1]}::test_it",),
    )


def test_a_fixed_checkout_is_replayed_instead_of_the_recorded_one(
    inner: InnerRun, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    inner("--cutheal-bundles=kept", test=CUT_OFF).assert_outcomes(failed=1)
    [bundle] = inner.pytester.path.glob("kept/*/")
    (fixed := tmp_path / "fixed").mkdir()
    capsys.readouterr()
    with chdir(fixed):
        assert cli.main(["replay", str(bundle), "--runs=1"]) == ExitCode.FAILED
        assert f"ran in {inner.pytester.path}" in capsys.readouterr().out
        source = (inner.pytester.path / "test_inner.py").read_text().replace("assert not ", "")
        Path("test_inner.py").write_text("\ufeff" + source, encoding="utf-8", newline="\r\n")
        assert cli.main(["replay", str(bundle), "--runs=1"]) == ExitCode.OK
        assert f" in {fixed}\n" in capsys.readouterr().err
        Path("test_inner.py").write_text("")
        assert cli.main(["minimize", str(bundle), "-n1"]) == ExitCode.USAGE_ERROR
        assert f" in {fixed}\n" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["replay", "minimize"])
@pytest.mark.parametrize(
    "fields",
    [{"blokcs": []}, {"earlier": [{"blokcs": []}]}, {"starts": [[{"index": 0, "at_s": 1, "blokcs": 1}]]}],
)
def test_a_misspelled_field_is_refused_in_one_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str, fields: dict[str, object]
) -> None:
    case = {"test": "test_it.py", "arguments": ["test_it.py"], "folder": str(tmp_path), **fields}
    (tmp_path / "schedule.json").write_text(json.dumps(case))
    assert cli.main([command, str(tmp_path)]) == ExitCode.USAGE_ERROR
    [line] = capsys.readouterr().err.splitlines()
    assert "blokcs" in line


def test_the_secrets_of_a_case_are_only_in_the_private_part(tmp_path: Path) -> None:
    trigger = OnLog(pattern="token=abc1", action="kill", at_s=0, for_s=5)
    blocks = (Schedule(nodes=("s1",), faults=(trigger,), for_s=5),)
    arguments = ("test_it.py", "--url=redis://:abc1@db", "--url=redis://:abc2@db")
    case = ReplayCase(test="test_it.py", arguments=arguments, directory="/", blocks=blocks, applied=blocks)
    case.write(tmp_path)
    assert "abc" not in (tmp_path / "schedule.json").read_text()
    assert ReplayCase.read(tmp_path) == case
    shutil.rmtree(tmp_path / "private")
    with pytest.raises(InvalidBundle, match=r"token=.*private/"):
        ReplayCase.read(tmp_path)
