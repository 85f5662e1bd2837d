"""Typed JSON encoding and decoding with msgspec, with error messages that are fit for a client."""

import json
import re
import time
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from cutheal.nodecore.core.model.records import Metadata
from cutheal.nodecore.errors import Malformed

_DIGITS = "^[0-9]{1,19}$"

LenientInt = int | Annotated[str, Meta(pattern=_DIGITS)]
"""An integer, or a string of digits. Jackson, the JSON library of Nacos, accepts both."""

MetadataJson = Annotated[dict[str, Any], Meta(extra_json_schema={"additionalProperties": {"type": "string"}})]
"""A JSON object of metadata. `to_metadata` converts its numbers and booleans to strings."""


_FIELD_SEARCH_BYTES = 1000
"""How far before a syntax error to search for the name of a field."""

_TYPE_NAMES = {
    "object": "a JSON object",
    "array": "a list",
    "str": "a string",
    "int": "an integer",
    "float": "a number",
    "bool": "true or false",
}

encode_json = msgspec.json.encode
"""Encode a value as compact UTF-8 JSON."""


def decode_json[ValueT, Value](
    value_type: type[ValueT], body: bytes | str | msgspec.Raw, name: str
) -> ValueT:
    """Decode JSON as `value_type`. Unknown fields are ignored, and lone surrogates are rejected.

    Raises:
        Malformed: The body does not match. The message starts with `name` and the path of the field.
    """
    try:
        return msgspec.json.decode(body, type=value_type)
    except msgspec.ValidationError as error:
        raise Malformed(_reword_validation_error(name, str(error))) from error
    except (msgspec.DecodeError, RecursionError) as error:
        field = _field_before_error(body, str(error))
        path = name if field is None else f"{name}.{field}"
        raise Malformed(f"{path}: expected JSON: {error}") from error


def decode_json_entries[ValueT, Value](
    value_type: type[ValueT], body: bytes, name: str
) -> Iterator[tuple[str, ValueT]]:
    """Decode a JSON object entry by entry, so that only one value of a large object is decoded at a time."""
    for key, raw_value in decode_json(dict[str, msgspec.Raw], body, name).items():
        yield key, decode_json(value_type, raw_value, key)


def to_metadata(json_object: Mapping[str, Any] | None, name: str) -> Metadata:
    """Convert a JSON object to sorted pairs of strings. Null values are dropped, as Nacos drops them."""
    if not json_object:
        return ()
    pairs = []
    for key, value in sorted(json_object.items()):
        if isinstance(value, str):
            pairs.append((key, value))
        elif isinstance(value, dict | list):
            raise Malformed(f"{name}.{key}: expected a string, got a JSON object or a list")
        elif value is not None:
            pairs.append((key, json.dumps(value)))
    return tuple(pairs)


def wall_clock_ms() -> int:
    """Return the Unix time in milliseconds. Use it for timestamps on the wire, never for durations."""
    return time.time_ns() // 1_000_000


def _reword_validation_error(name: str, error: str) -> str:
    """Turn "Expected `int`, got `str` - at `$.port`" into "NAME.port: expected an integer, got a string".

    The text has to be parsed, because msgspec does not expose the path or the types as attributes.
    """
    problem, _, json_path = error.partition(" - at `$")
    path = name + json_path.rstrip("`")
    if missing := re.fullmatch("Object missing required field `(.+)`", problem):
        return f"{path}.{missing[1]}: expected a value, got null"
    # Describe a `LenientInt` as a plain integer.
    problem = problem.replace(f"str` matching regex {_DIGITS!r}", "int`").replace("int | str", "int")
    problem = re.sub(r"`(\w+)[^`]*`", lambda match: _TYPE_NAMES.get(match[1], match[1]), problem)
    return f"{path}: {problem[0].lower()}{problem[1:]}"


def _field_before_error(body: bytes | str | msgspec.Raw, error: str) -> str | None:
    """Return the last field name before a syntax error. Values are never quoted, as they may be secrets."""
    data = body.encode() if isinstance(body, str) else bytes(body)
    position = re.search("byte ([0-9]+)", error)
    before_error = data[: int(position[1])] if position else data
    fields: list[bytes] = re.findall(rb'"([^"]*)"\s*:', before_error[-_FIELD_SEARCH_BYTES:])
    return fields[-1].decode(errors="replace") if fields else None
