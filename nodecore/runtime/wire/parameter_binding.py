"""The binding between request parameters and the fields of the core's operations.

One table, `PARAMETER_BY_FIELD`, drives parsing a request, encoding a forwarded request, and the parameter
lists in the OpenAPI document.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from msgspec import Struct

from cutheal.nodecore.core.model import records
from cutheal.nodecore.runtime.wire import parameters
from cutheal.nodecore.runtime.wire.checker_codec import parse_checker
from cutheal.nodecore.runtime.wire.parameters import Parameters

FieldReader = Callable[[Parameters], object]
"""A function that computes the value of one field from the parameters of a request."""


class Parameter(Struct, frozen=True):
    """A request parameter that sets one field."""

    name: str
    parse: Callable[[str], Any]
    default: str | None = None
    """The text to parse if the parameter is absent or blank. With None, the field keeps its own default."""
    required: bool = False
    alias: str | None = None
    """A second name that is accepted in requests, but never sent or documented."""

    def read(self, given: Parameters) -> Any:
        """Return the parsed value, or None if the parameter is absent and has no default."""
        if self.required:
            return self.parse(parameters.required(given, self.name))
        text = parameters.optional(given, self.name)
        if not text and self.alias is not None:
            text = parameters.optional(given, self.alias)
        if text:
            return self.parse(text)
        return None if self.default is None else self.parse(self.default)


PARAMETER_BY_FIELD = {
    "namespace": Parameter("namespaceId", parameters.validate_namespace, records.DEFAULT_NAMESPACE),
    "service": Parameter("serviceName", str, required=True),
    "ip": Parameter("ip", parameters.validate_ip, required=True),
    "port": Parameter("port", partial(parameters.parse_port, "port"), required=True),
    "cluster": Parameter(
        "clusterName", parameters.validate_cluster, records.DEFAULT_CLUSTER, alias="cluster"
    ),
    "weight": Parameter("weight", parameters.parse_weight),
    "healthy": Parameter("healthy", parameters.parse_boolean),
    "enabled": Parameter("enabled", parameters.parse_boolean, alias="enable"),
    "ephemeral": Parameter("ephemeral", parameters.parse_boolean),
    "metadata": Parameter("metadata", parameters.parse_metadata),
    "app": Parameter("app", str),
    "consistency": Parameter("consistency", parameters.parse_consistency),
    "protect_threshold": Parameter(
        "protectThreshold", partial(parameters.parse_number, "protectThreshold", maximum=1)
    ),
    "checker": Parameter("healthChecker", parse_checker),
    "check_port": Parameter("checkPort", partial(parameters.parse_port, "checkPort")),
    "use_instance_port": Parameter("useInstancePort4Check", parameters.parse_boolean),
}


def _read_new_values(given: Parameters) -> tuple[tuple[str, object], ...]:
    """Return the fields of an instance that a PATCH request sets, with their values."""
    values = {field: PARAMETER_BY_FIELD[field].read(given) for field in records.PATCHABLE_FIELDS}
    return tuple((field, value) for field, value in values.items() if value is not None)


_READER_BY_FIELD: Mapping[str, FieldReader] = {
    **{field: parameter.read for field, parameter in PARAMETER_BY_FIELD.items()},
    "service": parameters.grouped_service,  # This field combines two parameters.
    "new_values": _read_new_values,
}


def from_parameters[TargetT: Struct, Target: Struct](
    struct_type: type[TargetT], given: Parameters, **custom_readers: FieldReader
) -> TargetT:
    """Build a struct from request parameters. A field whose parameter is absent keeps its default.

    `custom_readers` compute the fields that are not in the table, or that mean something else in this struct.
    Fields are read in declaration order, which determines the error if several parameters are invalid.

    Example:
        from_parameters(GetInstance, {"serviceName": "a", "ip": "10.0.0.1", "port": "80"})
    """
    values: dict[str, object] = {}
    for field in struct_type.__struct_fields__:
        if field in custom_readers:
            values[field] = custom_readers[field](given)
        elif field in _READER_BY_FIELD:
            value = _READER_BY_FIELD[field](given)
            if value is not None:
                values[field] = value
    return struct_type(**values)


def to_parameters(struct: Struct) -> dict[str, object]:
    """Return the parameters from which `from_parameters` rebuilds a struct. None values are omitted."""
    values: dict[str, Any] = {}
    for field in struct.__struct_fields__:
        value = getattr(struct, field)
        values |= dict(value) if field == "new_values" else {field: value}
    return {
        PARAMETER_BY_FIELD[field].name: dict(value) if field == "metadata" else value
        for field, value in values.items()
        if field in PARAMETER_BY_FIELD and value is not None
    }
