"""HdrHistogram's buckets and its compressed V2 encoding, at a precision of three significant digits.

Load results are stored in this format, so that HdrHistogram's tools can read them. Its Python package is not
a dependency, because every release installs or upgrades setuptools in the user's environment.
"""

import base64
import struct
import zlib
from collections.abc import Iterator, Mapping

LOWEST_VALUE = 1
HIGHEST_VALUE = 3_600_000_000
SIGNIFICANT_DIGITS = 3

_EXACT_BITS = 11
"""Values of up to this many bits have a bucket each. Longer ones keep only this many leading bits."""
_BUCKETS_PER_DOUBLING = 1 << (_EXACT_BITS - 1)

_COMPRESSED_COOKIE = 0x1C849314
_PAYLOAD_COOKIE = 0x1C849313
_COMPRESSED_HEADER = struct.Struct(">II")
"""The cookie, and the length of the zlib stream."""
_PAYLOAD_HEADER = struct.Struct(">IIIIQQd")
"""The cookie, the length of the counts, an index offset, the digits, the range, and a unit ratio."""


def bucket_of(value: int) -> int:
    """Return the index of the bucket that counts a value."""
    shift = max(value.bit_length() - _EXACT_BITS, 0)
    return shift * _BUCKETS_PER_DOUBLING + (value >> shift)


def values_of(bucket: int) -> range:
    """Return the values that a bucket counts."""
    shift = max(bucket // _BUCKETS_PER_DOUBLING - 1, 0)
    leading_bits = bucket - shift * _BUCKETS_PER_DOUBLING
    return range(leading_bits << shift, (leading_bits + 1) << shift)


def encode(counts: Mapping[int, int]) -> str:
    """Return the base64 text for the counts of the buckets that are not empty."""
    body = bytearray()
    next_bucket = 0
    for bucket, count in sorted(counts.items()):
        if empty_buckets := bucket - next_bucket:
            body += _pack_number(-empty_buckets)
        body += _pack_number(count)
        next_bucket = bucket + 1
    header = _PAYLOAD_HEADER.pack(
        _PAYLOAD_COOKIE, len(body), 0, SIGNIFICANT_DIGITS, LOWEST_VALUE, HIGHEST_VALUE, 1.0
    )
    compressed = zlib.compress(header + body)
    return base64.b64encode(
        _COMPRESSED_HEADER.pack(_COMPRESSED_COOKIE, len(compressed)) + compressed
    ).decode()


def decode(text: str) -> dict[int, int]:
    """Return the counts of the buckets that are not empty.

    Raises:
        ValueError: The text is not a complete histogram with these buckets.
    """
    try:
        payload = zlib.decompress(base64.b64decode(text)[_COMPRESSED_HEADER.size :])
        cookie, length, offset, digits, lowest, _, _ = _PAYLOAD_HEADER.unpack_from(payload)
    except (ValueError, zlib.error, struct.error) as error:
        raise ValueError(f"cannot decode the histogram {text[:40]!r}: {error}") from None
    body = payload[_PAYLOAD_HEADER.size :]
    expected = (_PAYLOAD_COOKIE, len(body), 0, SIGNIFICANT_DIGITS, LOWEST_VALUE)
    if (cookie, length, offset, digits, lowest) != expected:
        raise ValueError(f"the histogram {text[:40]!r} has a different format or precision than cutheal's")
    counts = {}
    bucket = 0
    for number in _unpack_numbers(body):
        if number > 0:
            counts[bucket] = number
        bucket += -number if number < 0 else 1  # a negative number stands for a run of empty buckets
    return counts


def _pack_number(number: int) -> bytearray:
    """Return a ZigZag LEB128 integer: the sign in the lowest bit, and then seven bits per byte."""
    bits = number << 1 if number >= 0 else ~(number << 1)
    packed = bytearray()
    while bits > 0x7F:
        packed.append(bits & 0x7F | 0x80)
        bits >>= 7
    packed.append(bits)
    return packed


def _unpack_numbers(data: bytes) -> Iterator[int]:
    bits = shift = 0
    for byte in data:
        bits |= (byte & 0x7F) << shift
        shift += 7
        if byte <= 0x7F:
            yield ~(bits >> 1) if bits & 1 else bits >> 1
            bits = shift = 0
