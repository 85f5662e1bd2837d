"""Values of many kilobytes, of which the history and the check keep only a short label.

A round writes a *label* such as "v12-256KB". Its client sends the value that the label stands for, and turns
that value back into the label after a read. So cutheal's memory does not grow with the bytes that it writes.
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

SIZES_KB = (4, 32, 100, 256)
"""Many buffers end at 64 KB, so two sizes are below that, and two are above."""

_LABEL = re.compile(rf"v\d+-({'|'.join(map(str, SIZES_KB))})KB")

_KEPT_CHARS_MAX = 1000
"""A longer text is described in the history, and not stored."""


def new_label(keys: Keys, size_kb: int) -> str:
    """Return the label of an unused value with one of the `SIZES_KB`."""
    return f"{keys.new_value()}-{size_kb}KB"


def expand(value: Json) -> Json:
    """Return the value that a label stands for, or any other value unchanged.

    The value begins with its label. The rest looks random, so that no database compresses it away.
    """
    if not (isinstance(value, str) and (label := _LABEL.fullmatch(value))):
        return value
    length = int(label[1]) * KB_BYTES
    noise = urlsafe_b64encode(shake_128(value.encode()).digest(length * 3 // 4)).decode()
    return f"{value}-{noise}"[:length]


def condense(result: Json) -> Json:
    """Return the label of a large value that is intact. A damaged one gets a text that no write has had."""
    if not isinstance(result, str):
        return result
    label = _LABEL.match(result)
    if label and result == expand(label[0]):
        return label[0]
    if not label and len(result) <= _KEPT_CHARS_MAX:
        return result
    checksum = crc32(result.encode(errors="backslashreplace"))
    return f"{label[0] if label else 'a value'}, damaged: {len(result):,} characters, CRC {checksum:08x}"


class LargeValueClient(FunctionClient):
    """A client whose callers see only labels."""

    def do(self, call: Call) -> Json:
        """Perform an operation. Its error is shortened, because a server may quote the whole value."""
        try:
            return condense(super().do(replace(call, value=expand(call.value))))
        except (Refused, Indeterminate) as error:
            error.args = (excerpt(str(error), 2 * LINE_CHARS_MAX),)
            raise
