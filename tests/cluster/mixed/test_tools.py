"""`save`, `minimize` and the report work on a cluster of different programs."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.report.document import build_document
from tests.cluster.mixed import system
from tests.cluster.mixed.conftest import Mode
from tests.fixtures.conftest import InnerRun
from tests.interactive.conftest import running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.takes_long]

FORGETS = '''
import system
from cutheal import Schedule

SCHEDULE = Schedule.from_json("""{{"nodes": ["etcd", "cache", "store1", "store2", "store3"], "faults": [
    {{"fault": "pause", "node": "cache", "at_s": 0, "for_s": 0.1}},
    {{"fault": "kill", "node": "store1", "at_s": 0.2, "for_s": 0.1}}], "for_s": 0}}""")

@pytest.mark.cluster(nodes=system.{nodes}, speed={speed})
def test_remembers(cluster):
    cluster.wait_leader(within_s=120, among=["etcd"])
    store = cluster.wait_leader(within_s=120, among=system.STORES)
    for name in system.STORES:
        cluster[name].api.get("/remember/tea")
    with cluster.nemesis(schedule=SCHEDULE):
        pass
    assert store.api.get("/remember").json() == ["tea"]
'''


@pytest.fixture
def project(inner: InnerRun) -> Path:
    """The working directory, with a copy of the system."""
    inner.prepare()
    for name in ("system.py", "store.py", "start_cache.sh", "compose.yaml"):
        shutil.copy(system.HERE / name, inner.pytester.path)
    return inner.pytester.path


def test_a_failure_is_reported_and_minimized_to_a_kill_of_the_leader(
    mode: Mode, inner: InnerRun, project: Path
) -> None:
    inner("--cutheal-bundles=bundles", test=FORGETS.format(**mode._asdict())).assert_outcomes(failed=1)
    [bundle] = [path.parent for path in project.glob("bundles/**/run.json")]
    report = build_document(bundle)
    group_of = {node["name"]: node.get("group") for node in report["nodes"]}
    assert group_of == {"etcd": "etcd", "cache": None} | dict.fromkeys(system.STORES, "store")
    assert {node for _, _, node, _ in report["leaders"]} == {"etcd", "store1"}
    assert "store1 was killed" in report["headline"]

    # Shrinking takes a dozen runs and is the same in every mode, so the others only translate the schedule.
    shrinks = not mode.has_namespaces
    minimized = project / "test_minimized.py"
    options = ["-n2", "--runs=1", f"--out={minimized}", f"--budget={'10m' if shrinks else '0.1s'}"]
    command = [sys.executable, "-m", "cutheal.harness.cli", "minimize", bundle, *options]
    assert subprocess.run(command, check=False).returncode == (
        ExitCode.OK if shrinks else ExitCode.INCONCLUSIVE
    )
    source = minimized.read_text()
    assert "leader.kill()" in source
    assert ("pause" not in source) == shrinks
    result = inner(str(minimized))
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["E *assert [[][]] == [[]'tea'[]]"])


def test_a_saved_session_passes(mode: Mode, project: Path) -> None:
    arguments = ["compose.yaml"] if mode.has_containers else ["--program", f"system.py:{mode.nodes}"]
    with running_cluster(arguments + [f"--speed={mode.speed}"] * bool(mode.speed), project) as client:
        client.execute(command="ask", node="leader", path="/remember/tea")
        client.execute(command="pause", node="cache")
        assert (
            client.execute(command="ask", node="follower", path="/reach/cache/0.1")["answer"]["json"] is False
        )
        assert client.execute(command="kill", node="leader")["roles"] == {"leader": ["store1"]}
        client.execute(command="resume", node="cache")
        client.execute(command="restart", node="leader")
        client.execute(command="ask", node="leader", path="/remember")
        saved = client.execute(command="save", file="test_found.py")
    source = (project / "test_found.py").read_text()
    assert saved["green"] == 2, saved["said"] + source
    assert "leader.kill()" in source
