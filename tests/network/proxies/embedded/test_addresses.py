"""The embedded backend parses addresses as Go does, and accepts only loopback."""

import ipaddress
import re
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.network.proxies.embedded.addresses import (
    BadAddress,
    LoopbackAddress,
    NotLoopback,
    listen_address,
    upstream_addresses,
)


def test_addresses_are_parsed_as_in_go_and_must_be_loopback() -> None:
    for text, result in (
        ("127.0.0.2:080", "127.0.0.2:80"),
        ("localhost:80", "127.0.0.1:80"),
        ("[::1]:http", "[::1]:80"),
        ("", "127.0.0.1:0"),
    ):
        assert str(listen_address(text)) == result
    for text in (":80", "[::]:80", "8.8.8.8:80", "example.com:80", "[fe80::1]:80"):
        with pytest.raises(NotLoopback, match=re.escape(text)):
            listen_address(text)
    for text in ("abc", "::1:80", "[::1", "[::1]", "[::1]80", "99999", "-1"):
        with pytest.raises(BadAddress, match=re.escape(text)):
            listen_address(text)
    assert upstream_addresses(":80") == upstream_addresses("0.0.0.0:80") == [LoopbackAddress("127.0.0.1", 80)]
    assert upstream_addresses("localhost:80") == [
        LoopbackAddress("127.0.0.1", 80),
        LoopbackAddress("::1", 80),
    ]
    with pytest.raises(NotLoopback, match=r"10\.0\.0\.1:80"):
        upstream_addresses("10.0.0.1:80")


def parse_both_ways(text: str) -> list[LoopbackAddress]:
    """Return the addresses that a string yields as a listen address and as an upstream."""
    found = []
    with suppress(BadAddress, NotLoopback):
        found.append(listen_address(text))
    with suppress(BadAddress, NotLoopback):
        found += upstream_addresses(text)
    return found


@given(st.text(max_size=30) | st.text("[]:.0123456789abfx%", max_size=30))
def test_any_string_is_a_loopback_address_or_rejected(text: str) -> None:
    assert all(ipaddress.ip_address(address.host).is_loopback for address in parse_both_ways(text))
