"""`ExternalProgram(restart=)` starts a node again when it exits by itself, and never undoes a fault."""

import sys
from pathlib import Path
from typing import Any

import pytest

from cutheal import Command, ExternalProgram, LogLine, NodeDied, ProgramError, Wsgi
from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes import restarts
from cutheal.harness.machine.kernel import linux
from tests.fixtures.conftest import InnerRun
from tests.programs import forking_worker
from tests.programs.steered_worker import FORMS, MODES, WITHIN_S, SteeredWorker
from tests.programs.test_dead_servers import SERVER

pytestmark = pytest.mark.takes_long

LONGER_THAN_A_DELAY_S = 4 * restarts.FIRST_DELAY_REAL_S
FAULTS = {
    "killed": lambda node: node.kill(),
    "terminated": lambda node: node.terminate(),
    "terminated for a deployment": lambda node: node.injector.stop_for_deployment(1),
    "paused": lambda node: node.pause(),
    "without power": lambda node: node.lose_power(),
}


def check_restarts(worker: SteeredWorker) -> None:
    worker.wait_logged("working", 1)
    starts = worker.count("working")
    for count, status in enumerate([0, 3, 0], 1):
        pids = worker.node.process.live_pids
        worker.exit(status)
        worker.wait_logged("working", starts + count)
        assert not any(map(linux.is_running, pids))
        worker.cluster.wait_ready(within_s=WITHIN_S)
        assert worker.node.process.restarts == count
    assert worker.node.disturbed
    pids = worker.node.process.live_pids
    worker.cluster.close()
    assert not any(map(linux.is_running, pids))


def check_fault_lasts(worker: SteeredWorker, fault: str) -> None:
    """Inject the fault into a running process, and then between two processes."""
    node = worker.node
    for is_between in (False, True):
        with node.lifecycle.restarts.held():
            if is_between:
                worker.exit(3)
            FAULTS[fault](node)
            process = node.process
        worker.cluster.run_for(LONGER_THAN_A_DELAY_S)
        assert node.process is process
        assert fault.startswith(node.condition)
        (node.resume if fault == "paused" else node.restart)()
        worker.cluster.wait_ready(within_s=WITHIN_S)
    starts = worker.count("working")
    worker.exit(3)
    worker.wait_logged("working", starts + 1)


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("form", [form for form in FORMS if form != "daemon"])
def test_a_node_returns_without_its_children(
    cluster_factory: Any, tmp_path: Path, form: str, mode: str
) -> None:
    check_restarts(SteeredWorker(cluster_factory, tmp_path, form, mode, restart="always"))


def test_before_runs_once_and_on_failure_reports_status_0(cluster_factory: Any, tmp_path: Path) -> None:
    worker = SteeredWorker(cluster_factory, tmp_path, restart="on-failure", before=["echo", "migrated"])
    with worker.cluster.expect_crash(worker.node) as exits:
        worker.exit(3)
    assert [end.status for end in exits] == [3]
    worker.cluster.wait_ready(within_s=WITHIN_S)
    assert (worker.count("migrated"), worker.count("working")) == (1, 2)
    worker.exit(0)
    with pytest.raises(NodeDied, match="status 0"):
        worker.cluster.run_for(WITHIN_S)


@pytest.mark.parametrize("netns", [False, True])
def test_a_daemon_returns_when_its_server_has_died(cluster_factory: Any, netns: bool) -> None:
    command = Command(["sh", "-c", f"sleep 600 & {SERVER} &"], netns=netns)
    cluster = cluster_factory(
        nodes=1, program=ExternalProgram(command, restart="always", boot_real_s=WITHIN_S)
    )
    node = cluster["s1"]
    node.api.get("/abort")
    cluster.wait_until(lambda: node.process.restarts, 1, within_s=WITHIN_S)
    cluster.wait_until(lambda: node.api.get("/").ok, True, within_s=WITHIN_S)


@pytest.mark.parametrize("mode", MODES)
def test_a_daemon_outlives_a_slow_start_script_and_returns_after_its_failure(
    cluster_factory: Any, mode: str
) -> None:
    daemon = "echo working; until [ -e fail ]; do sleep 0.05; done; rm fail; exit 3"
    script = f"setsid sh -c '{daemon}' & until [ -e detach ]; do sleep 0.05; done; rm detach"
    command = Command(["sh", "-c", script], netns=mode != "proxies")
    program = ExternalProgram(command, ready=LogLine("working"), restart="on-failure", boot_real_s=WITHIN_S)
    cluster = cluster_factory(nodes=1, program=program, speed=2 if mode == "speed" else None)
    node = cluster["s1"]
    (node.data_dir / "detach").touch()
    cluster.wait_until(lambda: linux.is_running(node.pid), False, within_s=WITHIN_S)
    (node.data_dir / "fail").touch()
    cluster.wait_until(lambda: node.process.restarts, 1, within_s=WITHIN_S)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_is_not_undone(cluster_factory: Any, tmp_path: Path, fault: str) -> None:
    mode = "disk" if fault == "without power" else "proxies"
    form = "function" if fault == "terminated" else "command"  # A command would wait for its child.
    check_fault_lasts(SteeredWorker(cluster_factory, tmp_path, form, mode, restart="always"), fault)


def test_a_crash_loop_is_slowed_down_and_ends_with_its_cause(cluster_factory: Any, tmp_path: Path) -> None:
    worker = SteeredWorker(cluster_factory, tmp_path, "function", restart="on-failure")
    (tmp_path / "broken").touch()
    start = monotonic()
    worker.node.injector.start_again()
    worker.wait_logged("no broker", 7)
    assert monotonic() - start > 3 * restarts.DELAY_MAX_REAL_S
    (tmp_path / "broken").unlink()
    worker.node.lifecycle.wait_ready()
    worker.cluster.check_alive()


def test_links_can_be_cut_during_a_crash_loop_and_are_probed_after_it(cluster_factory: Any) -> None:
    app = Wsgi(forking_worker.make_app, env={"STEERING": "{data_dir}"})
    cluster = cluster_factory(nodes=2, program=ExternalProgram(app, restart="always", boot_real_s=WITHIN_S))
    node = cluster["s1"]
    (node.data_dir / "broken").touch()
    (node.data_dir / "exit").write_text("3")
    node.log.wait_for("no broker", within_s=WITHIN_S)
    cluster.isolate(node).heal()
    (node.data_dir / "broken").unlink()
    cluster.wait_until(cluster.links.no_faults_active, True, within_s=WITHIN_S)
    cluster.isolate(node).heal()


@pytest.mark.parametrize("restart", ["always", None])
def test_a_program_that_never_starts_fails_with_its_log(
    cluster_factory: Any, tmp_path: Path, restart: str | None
) -> None:
    (tmp_path / "broken").touch()
    with pytest.raises(NodeDied, match="no broker") as died:
        SteeredWorker(cluster_factory, tmp_path, restart=restart)
    assert "restart=" not in str(died.value)


def test_a_restart_that_is_impossible_is_a_crash(cluster_factory: Any, tmp_path: Path) -> None:
    shell = tmp_path / "vanishing"
    shell.symlink_to("/bin/sh")
    program = ExternalProgram(Command([str(shell), "-c", SERVER]), restart="always", boot_real_s=WITHIN_S)
    cluster = cluster_factory(nodes=1, program=program)
    shell.unlink()
    cluster["s1"].api.get("/exit")
    with pytest.raises(NodeDied, match="vanishing"):
        cluster.run_for(WITHIN_S)


def test_an_exit_without_a_policy_names_the_argument(cluster_factory: Any, tmp_path: Path) -> None:
    worker = SteeredWorker(cluster_factory, tmp_path)
    worker.exit(3)
    with pytest.raises(NodeDied, match="restart="):
        worker.cluster.check_alive()


@pytest.mark.parametrize("value", [True, "", "on_failure", ["always"]])
def test_an_unknown_policy_is_refused(value: Any) -> None:
    with pytest.raises(ProgramError, match=r"^restart: .*on-failure"):
        ExternalProgram(Command([sys.executable]), restart=value)


SHARED = """
from cutheal import Command, ExternalProgram

@pytest.fixture(scope="module")
def shared(cluster_factory_module):
    program = ExternalProgram(Command(["sh", "-c", {server!r}]), restart="always", boot_real_s=120)
    return cluster_factory_module(nodes=1, program=program)

@pytest.mark.parametrize("exits", [2, 1, 0])
def test_it(shared, exits):
    for _ in range(exits):
        process = shared["s1"].process
        shared["s1"].api.get("/exit")
        process.wait(120)
        shared.wait_ready(within_s=120)
"""


def test_the_summary_counts_the_restarts_of_each_test_of_a_shared_cluster(inner: InnerRun) -> None:
    result = inner("-v", test=SHARED.format(server=SERVER))
    result.assert_outcomes(passed=3)
    result.stdout.fnmatch_lines(
        ["cutheal: *test_it?1?:", "  s1 * 1x*", "cutheal: *test_it?2?:", "  s1 * 2x*"]
    )
