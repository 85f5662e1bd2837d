"""How long a round of probes waits."""

import socket
from threading import Timer
from time import monotonic

from cutheal.harness.network.proxies.verification import probe_rounds
from cutheal.harness.network.proxies.verification.matrix import StepOutcome
from cutheal.harness.network.proxies.verification.probe_protocols import HttpProbe, RecordedProbe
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


def test_after_one_reply_has_passed_a_cut_a_late_one_is_seen_too(monkeypatch) -> None:
    monkeypatch.setattr(probe_rounds, "WINDOW_AFTER_LEAK_S", TIMEOUT_S)
    (to_prompt, prompt), (to_late, late) = socket.socketpair(), socket.socketpair()
    with to_prompt, prompt, to_late, late:
        probes = [
            ProbeExchange(address="", request=b"ping", protocol=RecordedProbe(b"ping"), sock=sock)
            for sock in (to_prompt, to_late)
        ]
        prompt.sendall(b"pong")
        late_reply = Timer(20 * probe_rounds.SILENCE_WINDOW_MIN_S, late.sendall, [b"pong"])
        late_reply.start()
        run_round((), probes, TIMEOUT_S)
        late_reply.join()
    assert [probe.outcome for probe in probes] == [StepOutcome.OK, StepOutcome.OK]
