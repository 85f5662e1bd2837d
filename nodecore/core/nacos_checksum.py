"""Computes the checksum of an instance list exactly as Nacos 1.4 does (README.md, "Checksums").

Nacos hashes Java's string form of the values, so this module reproduces Java's formatting and sort order.
"""

import hashlib
import math
from decimal import Decimal

from cutheal.nodecore.core.distro_hash import utf_16_units
from cutheal.nodecore.core.model.records import Instance, Instances


def instances_checksum(instances: Instances) -> str:
    """Return the MD5 checksum of a list. The order of the instances does not matter."""
    ordered = sorted(instances.instances, key=_sort_key)
    text = "".join([f"{_hashed_string(instance)}," for instance in ordered])
    return hashlib.md5(text.encode("utf-8", "surrogatepass"), usedforsecurity=False).hexdigest()


def java_double(value: float) -> str:
    """Format a number as Java's `Double.toString` does, for example `1.0`, `1.0E7` or `1.0E-4`."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "Infinity" if value > 0 else "-Infinity"
    if value == 0 or 1e-3 <= abs(value) < 1e7:
        return repr(float(value))
    decimal = Decimal(repr(value))
    is_negative, digits, _ = decimal.normalize().as_tuple()
    sign = "-" if is_negative else ""
    fraction = "".join(map(str, digits[1:])) or "0"
    return f"{sign}{digits[0]}.{fraction}E{decimal.adjusted()}"


def _hashed_string(instance: Instance) -> str:
    metadata = "".join([f"{name}:{value}," for name, value in sorted(instance.metadata)])
    return (
        f"{instance.ip}:{instance.port}_{java_double(instance.weight)}_{_java_bool(instance.healthy)}"
        f"_{_java_bool(instance.enabled)}_{instance.cluster}_{metadata}"
    )


def _sort_key(instance: Instance) -> str:
    # Nacos omits a port of 0 or less from the sort key, but not from the hashed string.
    address = f"{instance.ip}:{instance.port}" if instance.port > 0 else instance.ip
    state = f"{java_double(instance.weight)}_{_java_bool(instance.healthy)}_{_java_bool(instance.marked)}"
    text = f"{address}:unknown:{instance.cluster}_{state}_{instance.cluster}"
    # Java compares strings by UTF-16 code unit, not by code point.
    return text if text.isascii() else "".join(map(chr, utf_16_units(text)))


def _java_bool(value: bool) -> str:
    return "true" if value else "false"
