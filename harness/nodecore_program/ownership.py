"""Computes which nodecore node is responsible for a service, with the Distro hashing of Nacos.

This deliberately duplicates nodecore's implementation, which import-linter forbids importing here, so that
tests can check it. The definitions are in nodecore/README.md: Java's `String.hashCode` over UTF-16 code
units, Nacos' `distroHash`, and a ring of addresses that is sorted as strings.
"""

from collections.abc import Sequence
from itertools import count

from cutheal.harness.nodecore_program.client import grouped_name


def java_hash_code(text: str) -> int:
    """Return Java's signed 32-bit `String.hashCode` of a string."""
    units = text.encode("utf-16-be")
    value = 0
    for high, low in zip(units[::2], units[1::2], strict=True):
        value = (31 * value + (high << 8 | low)) & 0xFFFFFFFF
    return value - (1 << 32) if value >= 1 << 31 else value


def distro_hash(grouped: str) -> int:
    """Return Nacos' `distroHash` of a grouped name, which is `abs(hashCode % (2**31 - 1))`."""
    return abs(java_hash_code(grouped)) % 0x7FFFFFFF


def owner_of(service: str, ring: Sequence[str]) -> str:
    """Return the `ip:port` in the ring that is responsible for the service (R9)."""
    if not ring:
        raise ValueError("an empty ring owns nothing: name at least one healthy node")
    return sorted(ring)[distro_hash(grouped_name(service)) % len(ring)]


def name_owned_by(address: str, ring: Sequence[str], prefix: str = "Service") -> str:
    """Return the first of `prefix0, prefix1, ...` that `address` owns in that ring."""
    if address not in ring:
        raise ValueError(f"{address} is not in the ring {sorted(ring)}, so it owns nothing there")
    candidates = (f"{prefix}{index}" for index in count())
    return next(name for name in candidates if owner_of(name, ring) == address)
