"""A target that closes idle connections does not make a cut look wrong when the machine stalls."""

import pytest

from cutheal import Cluster
from cutheal.harness.network.proxies.verification import probe_rounds

LONGER_THAN_RAFT_IDLE_TIMEOUT_S = 3.0


@pytest.mark.cluster(cp=True, time_scale=0.05)
def test_a_silent_probe_that_is_closed_as_idle_is_repeated(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One long silence window has the same effect as a stall during the verification."""
    long_windows_s = [LONGER_THAN_RAFT_IDLE_TIMEOUT_S]

    def stall_once(selector, silent, window_s):
        is_stalled = silent and long_windows_s
        watch_silence(selector, silent, long_windows_s.pop() if is_stalled else window_s)

    watch_silence = probe_rounds._watch_silence
    monkeypatch.setattr(probe_rounds, "_watch_silence", stall_once)
    with cluster.isolate("s1"):
        assert long_windows_s == []
