"""The `load` fixture, including a load that is spread over workers and a worker that crashes."""

import json
import sys
from pathlib import Path

import pytest

from cutheal.fixtures.loads.load_summary import LoadSummary
from cutheal.harness.cluster import Cluster
from cutheal.harness.load import Load, LoadClient
from cutheal.harness.load.load_plan import BadLoad
from tests.plugin.conftest import InnerRun

PLENTY_S = 400.0


def test_charts_without_matplotlib_are_refused_before_any_test(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error must not wait until a long load has finished."""
    for name in [name for name in sys.modules if name.split(".")[0] == "matplotlib"]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    LoadSummary(tmp_path, None, None).pytest_sessionstart()
    with pytest.raises(pytest.UsageError, match=r"--cutheal-load-charts: .*cutheal\[charts\]"):
        LoadSummary(tmp_path, None, tmp_path).pytest_sessionstart()


def ask(client: LoadClient) -> None:
    client.api.instances("orders")


@pytest.mark.cluster(nodes=2)
@pytest.mark.load(ask, clients=4)
def test_errors_are_counted_by_kind_while_a_node_is_down(cluster: Cluster, load: Load) -> None:
    """Clients of the surviving node continue, and the charts show the fault as a band."""
    s1, s2 = cluster.nodes
    with pytest.raises(BadLoad):
        assert load.result
    with load.run() as running, cluster.partition([s1], [s2]):
        running.wait_done(3, within_s=PLENTY_S)
        s2.kill()
        running.wait_failed(3, within_s=PLENTY_S)
        running.wait_done(3, within_s=PLENTY_S)
    assert "refused" in load.result.errors
    assert load.result.done >= 6
    bands = [band.fault for band in load.result.bands]
    assert bands == ["partition {s1} | {s2} (blackhole)", "s2 killed"]


@pytest.mark.cluster(nodes=1)
def test_exception_in_the_operation_is_raised_in_the_test(cluster: Cluster, load: Load) -> None:
    """The wait raises it instead of timing out, and names the client."""
    with (
        pytest.raises(AttributeError, match="no_such_thing") as raised,
        load.run(lambda client: client.no_such_thing, clients=1) as running,  # type: ignore[attr-defined]
    ):
        running.wait_done(1, within_s=PLENTY_S)
    assert raised.value.__notes__ == ["raised by a load's operation, in the thread of client 0"]


FAKE_CLUSTER = """
from pathlib import Path
from types import SimpleNamespace as Namespace

from cutheal.clock import REAL_PACE
from cutheal.harness.load.sample_merge import read_result
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.nodecore_program.program import Nodecore
from cutheal.harness.machine.processes.waiting import wait_for

def ask(client):
    assert client.node == "s1"

def wait_until(observe, accept, within_s):
    wait_for("the load", observe, accept, within_s)

@pytest.fixture
def cluster():
    here = "127.0.0.1:1"
    plan = NodePlan(
        name="s1", client_address=here, peer_address=here, members=(here,), dial=(), time_scale=0.05
    )
    fault = Namespace(description="isolate s1", active_since=0, ended=None)
    return Namespace(
        nodes=[Namespace(name="s1", plan=plan, conditions=[])],
        program=Nodecore(),
        links=Namespace(title="toxiproxy 2.12.0"),
        faults=[fault],
        time_scale=0.05,
        pace=REAL_PACE,
        wait_until=wait_until,
    )
"""


def test_results_include_both_workers_and_survive_a_crash(fake_run: InnerRun) -> None:
    """One load runs on both workers, and the worker of a second load crashes partway through.

    The table and the results include both, with everything that the crashed worker had recorded.
    """
    result = fake_run(
        "-n2",
        "--max-worker-restart=0",
        "--load-json=out/loads.json",
        test=FAKE_CLUSTER
        + """
@pytest.mark.load(ask, clients=4, rate_per_real_s=40, spread=True)
def test_spread(cluster, load):
    try:
        with load.run() as running:
            running.wait_done(5, within_s=300)
    finally:
        Path("spread-is-over").touch()
    assert len(load.result.workers) == 2
    assert load.result.errors == {}
    assert load.result.done >= 5

@pytest.mark.load(ask, clients=2, rate_per_real_s=40)
def test_dies(cluster, load):
    wait_for("the other test", Path("spread-is-over").exists, bool, 300)
    with load.run() as running:
        running.wait_done(1, within_s=300)
        wait_for("a call written down", lambda: read_result(running._directory).done, bool, 300)
        os._exit(1)
""",
    )
    result.assert_outcomes(passed=1, failed=1)
    written = json.loads((fake_run.pytester.path / "out" / "loads.json").read_text())
    loads = {load["test"].partition("::")[2]: load for load in written["loads"]}
    spread, died = loads["test_spread"], loads["test_dies"]
    assert (spread["problems"], len(spread["workers"]), spread["conditions"]["workers"]) == ([], 2, 2)
    assert [fault for fault, _, _ in spread["faults"]] == ["isolate s1"]
    assert died["done"] > 0
    assert died["problems"][0].startswith("the process that ran the load died")
    result.stdout.fnmatch_lines(["*= load =*", "*ms since the scheduled time)", "results: *loads.json"])
