"""A client for the JSON gateway of etcd."""

import json
from base64 import b64decode, b64encode
from typing import Any

from cutheal import ApiError, HttpClient, NodePlan
from cutheal.systems.admin.transport import TIMEOUT_REAL_S


class EtcdGateway(HttpClient):
    """The `node.api` of `Etcd`.

    Example:
        node.api.write_key("color", "red")
        assert node.api.read_key("color") == "red"
    """

    def __init__(self, node: NodePlan, timeout_real_s: float = TIMEOUT_REAL_S) -> None:
        super().__init__(f"http://{node.address}", timeout_real_s)

    def rpc(self, method: str, **body: Any) -> Any:
        """Call a method such as `kv/range`, and return the response. Keys and values are in Base64."""
        return json.loads(self.ask("POST", f"/v3/{method}", {}, body=json.dumps(body)).body)

    def write_key(self, key: str, value: object) -> None:
        """Set a key."""
        self.rpc("kv/put", key=encode(key), value=encode(value))

    def delete_key(self, key: str) -> None:
        """Delete a key, if it exists."""
        self.rpc("kv/deleterange", key=encode(key))

    def read_key(self, key: str, *, serializable: bool = False) -> str | None:
        """Do a linearizable read, which needs a majority, or a serializable one of the member's own copy."""
        found = self.rpc("kv/range", key=encode(key), serializable=serializable).get("kvs")
        return b64decode(found[0].get("value", "")).decode() if found else None

    def read_prefix(self, prefix: str) -> list[str]:
        """Return the values of all keys that begin with a prefix."""
        end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        found = self.rpc("kv/range", key=encode(prefix), range_end=encode(end)).get("kvs", [])
        return [b64decode(entry.get("value", "")).decode() for entry in found]

    def is_leader(self) -> bool:
        """Return whether this member believes that it leads."""
        try:
            status = self.rpc("maintenance/status")
        except ApiError as error:
            if not demands_login(error):
                raise
            return "etcd_server_is_leader 1" in self.ask("GET", "/metrics", {}).text.splitlines()
        return bool(status.get("leader") == status["header"]["member_id"])


def demands_login(error: BaseException | None) -> bool:
    """Return whether an error is etcd's response to an anonymous request while authentication is on."""
    return isinstance(error, ApiError) and "user name is empty" in str(error)


def encode(value: object) -> str:
    """Return a key or a value as the gateway takes it."""
    return b64encode(str(value).encode()).decode()
