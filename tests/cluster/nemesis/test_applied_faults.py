"""The faults that were injected into a cluster can be read back as a schedule."""

from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from cutheal import Cluster
from cutheal.harness.cluster.nemesis.applied_faults import applied_schedule
from cutheal.harness.faults.schedule import Kill, Pause


@given(begin_s=st.floats(0, 50), paused_s=st.floats(0, 50), killed_s=st.floats(0, 50))
def test_a_pause_followed_by_a_kill_does_not_overlap_after_rounding(
    begin_s: float, paused_s: float, killed_s: float
) -> None:
    kill_s = begin_s + paused_s
    outages = [("paused", begin_s, kill_s), ("killed", kill_s, kill_s + killed_s)]
    state = SimpleNamespace(power_seeds=[], upgrade_times=[], outages=outages.copy)
    node = SimpleNamespace(name="s1", state=state)
    cluster = SimpleNamespace(faults=SimpleNamespace(injected=[]), nodes=[node], time_scale=0.05)
    assert [type(fault) for fault in applied_schedule(cluster, since=0.0).faults] == [Pause, Kill]


def test_direct_fault_calls_are_recorded_as_a_schedule(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    with cluster.isolate(s1), cluster.cut(s2, s3):
        s3.pause()
        s3.resume()
    with cluster.partition([s1, s2], [s2, s3]):
        s2.kill()
    recorded = [str(fault) for fault in cluster.nemesis.done().faults]
    assert recorded == [
        "partition {s1} | {s2, s3} (blackhole)",
        "cut s2 -> s3 (blackhole)",
        "pause s3",
        "partition {s1} | {s3} (blackhole)",
        "kill s2",
    ]
