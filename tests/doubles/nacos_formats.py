"""The hash, checksum and JSON formats of a Nacos 1.4.2 server, implemented independently of nodecore."""

import hashlib
import json
from typing import Any

PREFIX = "com.alibaba.nacos.naming.iplist.ephemeral."


def owner_of(service: str, ring: list[str]) -> str:
    """Return the owner: index `abs(hashCode % 2147483647) % n` of the ring, sorted as strings."""
    code = 0
    for char in service:
        code = (31 * code + ord(char)) % 2**32
    code = code - 2**32 if code >= 2**31 else code
    return sorted(ring)[abs(code) % 2147483647 % len(ring)]


def md5_of(instances: list[dict[str, Any]]) -> str:
    """Return the checksum of an instance list."""

    def text(entry: dict[str, Any]) -> str:
        flags = "_".join(str(entry[name]).lower() for name in ("healthy", "enabled"))
        pairs = "".join(f"{k}:{v}," for k, v in sorted(entry["metadata"].items()))
        return (
            f"{entry['ip']}:{entry['port']}_{float(entry['weight'])}_{flags}_{entry['clusterName']}_{pairs},"
        )

    def sort_key(entry: dict[str, Any]) -> str:
        state = "_".join(str(entry[name]).lower() for name in ("healthy", "marked"))
        cluster = entry["clusterName"]
        address = f"{entry['ip']}:{entry['port']}:unknown:{cluster}"
        return f"{address}_{float(entry['weight'])}_{state}_{cluster}"

    return hashlib.md5("".join(text(entry) for entry in sorted(instances, key=sort_key)).encode()).hexdigest()


def key_of(service: str, namespace: str = "public") -> str:
    return f"{PREFIX}{namespace}##{service}"


def name_of(key: str) -> str:
    return key.partition("##")[2]


def stored_weight(weight: float) -> float:
    return 0.01 if 0 < weight < 0.01 else weight


def instance_of(service: str, params: dict[str, str]) -> dict[str, Any]:
    """Return an instance in wire format, including the fields that only Nacos uses."""
    cluster = params.get("clusterName", "DEFAULT")
    return {
        "instanceId": f"{params['ip']}#{params['port']}#{cluster}#{service}",
        "ip": params["ip"],
        "port": int(params["port"]),
        "weight": stored_weight(float(params.get("weight", 1))),
        "healthy": True,
        "enabled": True,
        "ephemeral": True,
        "clusterName": cluster,
        "serviceName": service,
        "metadata": json.loads(params.get("metadata", "{}")),
        "lastBeat": 1795360844223,
        "marked": False,
        "app": "DEFAULT",
        "instanceHeartBeatInterval": 5000,
        "instanceIdGenerator": "simple",
        "instanceHeartBeatTimeOut": 15000,
        "ipDeleteTimeout": 30000,
    }
