"""Builds and parses the keys under which Nacos stores its records (README.md, "Keys").

A service is identified by a namespace and a grouped name, `group@@service`. `namespace_of` and `service_of`
invert the key functions for every namespace that does not contain `##`. For `persistent_key`, the namespace
must also not begin with `ephemeral.`, and requests with such a namespace are refused.
"""

INSTANCES_PREFIX = "com.alibaba.nacos.naming.iplist."


EPHEMERAL_PREFIX = f"{INSTANCES_PREFIX}ephemeral."


METADATA_PREFIX = "com.alibaba.nacos.naming.domains.meta."


SWITCH_KEY = f"{METADATA_PREFIX}00-00---000-NACOS_SWITCH_DOMAIN-000---00-00"


def ephemeral_key(namespace: str, service: str) -> str:
    """Return the key of a service's ephemeral instances."""
    return f"{EPHEMERAL_PREFIX}{namespace}##{service}"


def is_ephemeral(key: str) -> bool:
    """Return whether a key holds ephemeral instances, which Distro replicates."""
    return key.startswith(EPHEMERAL_PREFIX) and "##" in key


def persistent_key(namespace: str, service: str) -> str:
    """Return the key of a service's persistent instances."""
    return f"{INSTANCES_PREFIX}{namespace}##{service}"


def is_persistent(key: str) -> bool:
    """Return whether a key holds persistent instances. Ephemeral keys begin with the same prefix."""
    return key.startswith(INSTANCES_PREFIX) and not key.startswith(EPHEMERAL_PREFIX) and "##" in key


def metadata_key(namespace: str, service: str) -> str:
    """Return the key of a service's metadata."""
    return f"{METADATA_PREFIX}{namespace}##{service}"


def is_metadata(key: str) -> bool:
    """Return whether a key holds a service's metadata."""
    return key.startswith(METADATA_PREFIX) and "##" in key


def namespace_of(key: str) -> str:
    """Return the namespace in an instance key or a metadata key."""
    prefixes = (EPHEMERAL_PREFIX, INSTANCES_PREFIX, METADATA_PREFIX)
    prefix = next((candidate for candidate in prefixes if key.startswith(candidate)), "")
    return key.removeprefix(prefix).partition("##")[0]


def service_of(key: str) -> str:
    """Return the grouped service name in a key. This name determines the key's owner (R9)."""
    return key.partition("##")[2]


def bare_name(grouped: str) -> str:
    """Return a service's name without its group."""
    return grouped.partition("@@")[2] or grouped


def group_of(grouped: str) -> str:
    """Return the group in a grouped service name."""
    return grouped.partition("@@")[0]
