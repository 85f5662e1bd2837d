from contextlib import suppress

import pytest
from shop import echo_client

CLIENTS = [
    "correct",
    "without_timeout",
    "without_idle_check",
    "keeping_timed_out_connection",
    "never_reconnecting",
]


@pytest.mark.parametrize("name", CLIENTS)
def test_echo(name):
    client = getattr(echo_client, name)
    with suppress(TimeoutError):
        assert client.echo("first") == "first"
    assert client.echo("second") == "second"
