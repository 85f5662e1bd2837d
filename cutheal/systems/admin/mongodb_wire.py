"""A client for commands of MongoDB, whose shell is not installed with the server."""

import struct
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any, NamedTuple

from cutheal import NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.transport import connection, receive, send

OP_MSG = 2013
HEADER = struct.Struct("<iiiiIB")

DOUBLE = 0x01
STRING = 0x02
DOCUMENT = 0x03
ARRAY = 0x04
BINARY = 0x05
OBJECT_ID = 0x07
BOOLEAN = 0x08
DATE = 0x09
NULL = 0x0A
INT32 = 0x10
TIMESTAMP = 0x11
INT64 = 0x12
DECIMAL = 0x13
MAX_KEY = 0x7F
MIN_KEY = 0xFF

NUMBER_FORMATS = {DOUBLE: "<d", BOOLEAN: "<?", INT32: "<i", INT64: "<q", DATE: "<q", TIMESTAMP: "<Q"}
OBJECT_ID_BYTES = 12
FIXED_SIZES: Mapping[int, tuple[int, Callable[[bytes], object]]] = {
    NULL: (0, lambda _: None),
    MIN_KEY: (0, lambda _: {"$minKey": 1}),
    MAX_KEY: (0, lambda _: {"$maxKey": 1}),
    OBJECT_ID: (OBJECT_ID_BYTES, lambda data: {"$oid": data.hex()}),
    DECIMAL: (16, lambda data: _decimal(int.from_bytes(data, "little"))),
}
"""The size in bytes and the decoder of each other type whose values do not state their length."""

COEFFICIENT_BITS, EXPONENT_BITS, EXPONENT_BIAS = 113, 14, 6176
NOT_FINITE = {"11110": "Infinity", "11111": "NaN"}
"""The decimals that the first five bits of the exponent stand for."""


class Header(NamedTuple):
    """What precedes the only document of a message."""

    size_bytes: int
    request_id: int = 1
    response_to: int = 0
    operation: int = OP_MSG
    flags: int = 0
    section_kind: int = 0


class MongoWire:
    """The `node.api` of `MongoReplicaSet`.

    An ObjectId is `{"$oid": HEX}` in responses and commands, as in MongoDB's Extended JSON. Dates and
    timestamps are read as integers.

    Example:
        assert node.api.command({"hello": 1})["isWritablePrimary"]
    """

    def __init__(self, node: NodePlan) -> None:
        self._node = node

    def command(self, command: Mapping[str, Any], database: str = "admin") -> dict[str, Any]:
        """Run a command, and return its response. Raises ServerError, also for a failed write."""
        body = _encode({**command, "$db": database})
        with connection(self._node.host, self._node.port) as stream:
            send(stream, HEADER.pack(*Header(size_bytes=HEADER.size + len(body))) + body)
            size_bytes = Header(*HEADER.unpack(receive(stream, HEADER.size))).size_bytes
            response = _decode(receive(stream, size_bytes - HEADER.size))
        errors = [*response.get("writeErrors", []), response.get("writeConcernError")]
        if error := next(filter(None, errors), None) if response["ok"] else response:
            code = error.get("codeName", error.get("code"))
            raise ServerError(f"{self._node.address}: {code}: {error.get('errmsg')}")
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
        case {"$oid": str(digits)} if len(digits) == 2 * OBJECT_ID_BYTES:
            return OBJECT_ID, bytes.fromhex(digits)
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
    if kind in FIXED_SIZES:
        size_bytes, decode = FIXED_SIZES[kind]
        return decode(data[:size_bytes]), size_bytes
    (size_bytes,) = struct.unpack_from("<i", data)
    if kind == STRING:
        return data[4 : 3 + size_bytes].decode(), 4 + size_bytes
    if kind == BINARY:
        return data[5 : 5 + size_bytes], 5 + size_bytes
    if kind not in (DOCUMENT, ARRAY):
        raise TypeError(f"the response has a value of the BSON type {kind}; use pymongo to read it")
    document = _decode(data[:size_bytes])
    return (document if kind == DOCUMENT else list(document.values())), size_bytes


def _decimal(bits: int) -> Decimal:
    """Decode the decimal128 format of IEEE 754."""
    high_bits, coefficient = divmod(bits, 1 << COEFFICIENT_BITS)
    is_negative, exponent = divmod(high_bits, 1 << EXPONENT_BITS)
    finite = f"{coefficient}E{exponent - EXPONENT_BIAS}"
    magnitude = NOT_FINITE.get(f"{exponent:0{EXPONENT_BITS}b}"[:5], finite)
    return Decimal(f"-{magnitude}" if is_negative else magnitude)
