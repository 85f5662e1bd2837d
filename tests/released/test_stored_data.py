"""The crash points, schedules and measurements that releases have stored can still be used.

`recorder.py` writes these files. Release 0.5 wrote its measurements with the same commands, for a load on
nodecore whose first call was refused.
"""

import json
import shutil
import tarfile
from pathlib import Path

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.bench.comparison import compared, read_earlier
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.crash_points.saved_point import read_saved_point
from cutheal.harness.load.results_file import read_results
from cutheal.harness.report.document import build_document
from tests.cluster.crash_points.conftest import disks
from tests.fixtures.conftest import InnerRun, inner, link_server
from tests.released.recorder import CHECKS, RELEASED

__all__ = ["disks", "inner", "link_server"]

CRASH_POINTS = {path.name.removesuffix(".tar.gz"): path for path in sorted(RELEASED.glob("crash_points/*"))}
SCHEDULES = {
    path.parts[-3]: path for path in sorted(RELEASED.glob("../report/released/*/nemesis/schedule.json"))
}
MEASUREMENTS = {path.name: path for path in sorted(RELEASED.glob("measurements/*"))}


@pytest.fixture(params=CRASH_POINTS)
def points(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A directory with a release's crash point of each network mode."""
    with tarfile.open(CRASH_POINTS[request.param]) as archive:
        archive.extraction_filter = lambda member, _: member  # The modes are part of the recording.
        archive.extractall(tmp_path / "points")
    return tmp_path / "points"


@pytest.mark.needs_linux
@pytest.mark.usefixtures("disks")
def test_nodes_start_from_all_files_of_a_released_crash_point(inner: InnerRun, points: Path) -> None:
    shutil.copy(CHECKS, inner.pytester.path)
    test = f"{CHECKS.name}::test_crash_point[namespaces]"
    result = inner(test, f"--cutheal-crash-point={points / 'namespaces'}", "--cutheal-bundles=bundles")
    result.assert_outcomes(failed=1)
    assert result.stdout.get_lines_after("*_ test_* _*")[0].startswith("all nodes are ready")
    for node in ("s1", "s2"):
        (log,) = inner.pytester.path.glob(f"bundles/*/{node}.log")
        assert json.loads(log.read_text().rpartition("files:")[2].splitlines()[0]) == {
            "empty": ["drwx------", False],
            "latest": ["lrwxrwxrwx", node],
            "orders": ["-rw-------", node],
        }


def test_a_released_crash_point_of_proxy_mode_reserves_the_addresses_of_its_nodes(points: Path) -> None:
    """The nodes are not started, because another process may have one of their ports by now."""
    point = read_saved_point(points / "proxies")
    assert list(point.addresses) == ["s1", "s2"]
    assert set(point.addresses.values()) <= {address for _, address in point.placement.reserved}


@pytest.mark.parametrize("release", SCHEDULES)
def test_a_released_bundle_is_replayed_with_the_same_failure(
    inner: InnerRun, capsys: pytest.CaptureFixture[str], release: str
) -> None:
    # The test itself now cuts nothing, so only the stored schedule can make it fail.
    Path(CHECKS.name).write_text(CHECKS.read_text().replace('faults=["partition"]', 'faults=["pause"]'))
    bundle = shutil.copytree(SCHEDULES[release].parent, inner.pytester.path / "bundle")
    assert cli.main(["replay", str(bundle), "--runs=1", "-n1", "--json"]) == ExitCode.FAILED
    result = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert result["reasons"] == {"AssertionError: assert not cluster.links.describe_cut_links()": 1}


@pytest.mark.parametrize("release", MEASUREMENTS)
def test_released_load_results_are_charted_with_every_call(release: str) -> None:
    path = MEASUREMENTS[release] / "load.json"
    (stored,) = json.loads(path.read_text())["loads"]
    document = build_document(path)
    (chart,) = document["loads"]
    assert [sum(point[column] for point in chart["points"]) for column in (1, 2)] == [
        stored["done"],
        stored["failed"],
    ]
    assert len(document["faults"]) == 1


def test_a_load_with_retired_error_names_is_compared_with_a_new_one(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    shutil.copy(CHECKS, inner.pytester.path)
    options = "--cutheal-load-json=now.json", "--cutheal-accept=idle-fault"  # Its nodes never talk.
    inner(f"{CHECKS.name}::test_load", *options).assert_outcomes(passed=1)
    before = dict(read_results(MEASUREMENTS["d844c38e"] / "load.json"))
    now = read_results(Path("now.json"))
    assert before["loads"][0]["errors"] == {"refused": 1, "NoRoom": 1, "CannotDo": 2}
    assert now["loads"][0]["errors"] == {"refused": 1, "NoFreeSlots": 1, "Unsupported": 2}

    before["conditions"] = now["conditions"]  # Only runs on the same machine and proxies can be compared.
    before["loads"][0]["conditions"]["links"] = now["loads"][0]["conditions"]["links"]
    Path("before.json").write_text(json.dumps(before))
    capsys.readouterr()
    assert cli.main(["compare", "before.json", "now.json", "--json"]) == ExitCode.OK
    (row,) = json.loads(capsys.readouterr().out)["compared"]
    assert (row["failed"], row["throughput_per_real_s"][0]) == ([4, 4], 90.799)


@pytest.mark.parametrize("release", MEASUREMENTS)
def test_released_benchmarks_are_compared_with_a_new_run(
    release: str, capsys: pytest.CaptureFixture[str]
) -> None:
    path = MEASUREMENTS[release] / "bench.json"
    cli.main(["bench", "cut", "--nodes=3", "--pairs=1", "--json"])
    rows = compared(read_earlier(path, ["cut"]), json.loads(capsys.readouterr().out))
    cut, heal = json.loads(path.read_text())["cases"]
    assert [(row["case"], row["measured_before"], row["ratio_before"]) for row in rows] == [
        ("3 nodes, 1|2, cut", cut["measured"], cut["ratio"]),
        ("3 nodes, 1|2, heal", heal["measured"], heal["ratio"]),
    ]
