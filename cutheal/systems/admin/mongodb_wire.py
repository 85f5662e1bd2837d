"""A client for commands of MongoDB, whose shell is not installed with the server."""

import struct
from collections.abc import Mapping
from typing import Any

from cutheal import NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.transport import connection, receive, send

OP_MSG = 2013
HEADER = struct.Struct("<iiiiIB")
"""The length, two IDs, the operation, its flags, and the kind of its only section."""

DOUBLE, STRING, DOCUMENT, ARRAY, BINARY, BOOLEAN, NULL, INT32, INT64 = 1, 2, 3, 4, 5, 8, 10, 16, 18
NUMBER_FORMATS = {DOUBLE: "<d", BOOLEAN: "<?", INT32: "<i", INT64: "<q", 9: "<q", 17: "<Q"}
"""Dates (9) and timestamps (17) are read as integers."""
OPAQUE_BYTES = {7: 12, NULL: 0, 19: 16, 127: 0, 255: 0}
"""The sizes of object IDs, nulls, decimals and the extreme keys, which are read as None."""


class MongoWire:
    """The `node.api` of `MongoReplicaSet`.

    Example:
        assert node.api.command({"hello": 1})["isWritablePrimary"]
    """

    def __init__(self, node: NodePlan) -> None:
        self._node = node

    def command(self, command: Mapping[str, Any], database: str = "admin") -> dict[str, Any]:
        """Run a command, and return its response. Raises ServerError, also for a failed write."""
        body = _encode({**command, "$db": database})
        with connection(self._node.host, self._node.port) as stream:
            send(stream, HEADER.pack(HEADER.size + len(body), 1, 0, OP_MSG, 0, 0) + body)
            size_bytes = HEADER.unpack(receive(stream, HEADER.size))[0]
            response = _decode(receive(stream, size_bytes - HEADER.size))
        errors = [*response.get("writeErrors", []), response.get("writeConcernError")]
        if error := next(filter(None, errors), None) if response["ok"] else response:
            raise ServerError(f"{self._node.address}: {error.get('errmsg')}")
        return response


def _encode(document: Mapping[str, Any]) -> bytes:
    elements = b""
    for name, value in document.items():
        kind, encoded = _encode_value(value)
        elements += bytes([kind]) + name.encode() + b"\0" + encoded
    return struct.pack("<i", len(elements) + 5) + elements + b"\0"


def _encode_value(value: object) -> tuple[int, bytes]:
    match value:
        case None:
            return NULL, b""
        case bool() | int() | float():
            kind = {bool: BOOLEAN, int: INT64, float: DOUBLE}[type(value)]
            return kind, struct.pack(NUMBER_FORMATS[kind], value)
        case str():
            return STRING, struct.pack("<i", len(value.encode()) + 1) + value.encode() + b"\0"
        case Mapping():
            return DOCUMENT, _encode(value)
        case list() | tuple():
            return ARRAY, _encode({str(index): element for index, element in enumerate(value)})
        case _:
            raise TypeError(f"expected a JSON value in a command, got {value!r}; use pymongo for others")


def _decode(data: bytes) -> dict[str, Any]:
    document, offset = {}, 4
    while kind := data[offset]:
        end = data.index(0, offset + 1)
        document[data[offset + 1 : end].decode()], size_bytes = _decode_value(kind, data[end + 1 :])
        offset = end + 1 + size_bytes
    return document


def _decode_value(kind: int, data: bytes) -> tuple[Any, int]:
    """Return the value at the start of some data, and its size in bytes."""
    if kind in NUMBER_FORMATS:
        return struct.unpack_from(NUMBER_FORMATS[kind], data)[0], struct.calcsize(NUMBER_FORMATS[kind])
    if kind in OPAQUE_BYTES:
        return None, OPAQUE_BYTES[kind]
    (size_bytes,) = struct.unpack_from("<i", data)
    if kind == STRING:
        return data[4 : 3 + size_bytes].decode(), 4 + size_bytes
    if kind == BINARY:
        return data[5 : 5 + size_bytes], 5 + size_bytes
    if kind not in (DOCUMENT, ARRAY):
        raise TypeError(f"the response has a value of the BSON type {kind}; use pymongo to read it")
    document = _decode(data[:size_bytes])
    return (document if kind == DOCUMENT else list(document.values())), size_bytes
