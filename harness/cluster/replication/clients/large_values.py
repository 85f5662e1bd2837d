"""Large keys and values, of which the history and the check keep only a short label.

A round uses a *label* that ends with a size, such as "v12-256KB". Its client sends the text that the label
stands for, and turns a value back into its label after a read. So cutheal's memory does not grow with the
bytes that it writes.
"""

import re
from base64 import urlsafe_b64encode
from dataclasses import replace
from hashlib import shake_128
from zlib import crc32

from cutheal.harness.checkers.history import Call, Json
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.workload.clients import FunctionClient
from cutheal.harness.workload.workload import Indeterminate, Refused
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

KB_BYTES = 1024
MB_BYTES = 1024 * KB_BYTES

_SIZE = r"-(?P<count>\d+)(?P<kilo>K?)B"
_LABEL = re.compile(rf"v\d+{_SIZE}")
_KEY_LABEL = re.compile(rf"{_SIZE}\Z")

_KEPT_CHARS_MAX = 1000
"""A longer text is described in the history, and not stored."""


def size_suffix(size_bytes: int) -> str:
    """Return the end of a label, such as "-256KB"."""
    return f"-{size_bytes}B" if size_bytes % KB_BYTES else f"-{size_bytes // KB_BYTES}KB"


def describe_size(size_bytes: int) -> str:
    """Return a size as in "64 bytes" or "256 KB"."""
    return f"{size_bytes} bytes" if size_bytes % KB_BYTES else f"{size_bytes // KB_BYTES:,} KB"


def new_label(keys: Keys, size_bytes: int) -> str:
    """Return the label of an unused value."""
    return keys.new_value() + size_suffix(size_bytes)


def expand(value: Json) -> Json:
    """Return the value that a label stands for, or any other value unchanged.

    The value begins with its label. The rest looks random, so that no database compresses it away.
    """
    if not (isinstance(value, str) and (label := _LABEL.fullmatch(value))):
        return value
    length = _length_of(label)
    noise = urlsafe_b64encode(shake_128(value.encode()).digest(length * 3 // 4)).decode()
    return f"{value}-{noise}"[:length]


def expand_key(key: str) -> str:
    """Like `expand`, for a key. It has only lowercase letters and digits after its label."""
    if not (label := _KEY_LABEL.search(key)):
        return key
    length = _length_of(label)
    return (key + shake_128(key.encode()).hexdigest(length // 2))[:length]


def condense(result: Json) -> Json:
    """Return the label of a large value that is intact. A damaged one gets a text that no write has had."""
    if not isinstance(result, str):
        return result
    label = _LABEL.match(result)
    if label and len(result) == _length_of(label) and result == expand(label[0]):
        return label[0]
    if not label and len(result) <= _KEPT_CHARS_MAX:
        return result
    checksum = crc32(result.encode(errors="backslashreplace"))
    return f"{label[0] if label else 'a value'}, damaged: {len(result):,} characters, CRC {checksum:08x}"


def _length_of(label: re.Match[str]) -> int:
    return int(label["count"]) * (KB_BYTES if label["kilo"] else 1)


class LargeValueClient(FunctionClient):
    """A client whose callers see only labels."""

    def do(self, call: Call) -> Json:
        """Perform an operation. Its error is shortened, because a server may quote the whole value."""
        key = expand_key(call.key)
        try:
            return condense(super().do(replace(call, key=key, value=expand(call.value))))
        except (Refused, Indeterminate) as error:
            error.args = (excerpt(str(error).replace(key, call.key), 2 * LINE_CHARS_MAX),)
            raise
