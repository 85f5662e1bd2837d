"""A round of probes does not wait longer than it has to."""

import socket
from time import monotonic

from cutheal.harness.network.proxies.verification.matrix import StepOutcome
from cutheal.harness.network.proxies.verification.probe_protocols import HttpProbe
from cutheal.harness.network.proxies.verification.probe_rounds import ProbeExchange, run_round

TIMEOUT_S = 60.0


def test_a_round_ends_at_once_if_no_probe_can_be_sent() -> None:
    ours, theirs = socket.socketpair()
    theirs.close()
    probe = ProbeExchange(address="", request=b"probe", protocol=HttpProbe("/"), sock=ours)
    started_at = monotonic()
    run_round([probe], (), TIMEOUT_S)
    assert monotonic() - started_at < TIMEOUT_S
    assert probe.outcome is StepOutcome.CLOSED
    probe.close()
