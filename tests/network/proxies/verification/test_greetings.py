"""Only what a server sends without being asked is a greeting. Anything more could hide a leak."""

from unittest.mock import MagicMock, Mock

import pytest

from cutheal.harness.network.proxies.verification import probe_recorder
from cutheal.harness.network.proxies.verification.probe_recorder import GREETING_TIMEOUT_S, sends_greeting
from tests.machine.waits.virtual_clock import VirtualClock

GREETINGS = {
    "exact": ([b"hello"], True),
    "in pieces": ([b"hell", b"o there"], True),
    "short, then silent": ([b"hell", TimeoutError], False),
    "short, then closed": ([b"hell", b""], False),
    "too slow": ([b"h", b"e", b"llo"], False),
}


@pytest.mark.parametrize(("chunks", "expected"), GREETINGS.values(), ids=GREETINGS)
def test_a_greeting_must_reach_its_length_in_time(monkeypatch, chunks, expected):
    clock = VirtualClock(monkeypatch, probe_recorder)
    client = MagicMock(
        recv=Mock(side_effect=chunks), settimeout=lambda _: clock.pause(GREETING_TIMEOUT_S / 2)
    )
    client.__enter__.return_value = client
    monkeypatch.setattr(probe_recorder, "socket", Mock(create_connection=lambda *_: client))
    assert sends_greeting("127.0.0.1:1", len(b"hello")) is expected
