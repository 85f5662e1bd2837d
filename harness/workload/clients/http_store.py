"""Client functions for a key-value store behind one HTTP route."""

import json
import re
from http import HTTPStatus

from cutheal.harness.checkers.history import Json
from cutheal.harness.http.client import ApiError, HttpClient
from cutheal.harness.workload.clients import REGISTER_MODELS, Functions, Store


def http_route(path: str) -> Store:
    """Return a store that reads with GET, writes with PUT, adds with POST and deletes with DELETE.

    Values are sent and received as JSON. Status 404 means that the key has no value.

    Example:
        with cluster.check("map", http_route("/items/{key}")):
            ...

    Args:
        path: The route, with `{key}` in place of the key.

    """
    if not path.startswith("/") or re.findall(r"\{(\w*)\}", path) != ["key"]:
        raise ValueError(f"http_route: expected a path such as '/items/{{key}}', got {path!r}")

    def read(api: HttpClient, key: str) -> Json:
        try:
            return api.get(path.format(key=key)).json()
        except ApiError as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return None
            raise

    def read_set(api: HttpClient, key: str) -> Json:
        return read(api, key) or []

    def write(api: HttpClient, key: str, value: Json) -> None:
        api.put(path.format(key=key), json.dumps(value))

    def add(api: HttpClient, key: str, value: Json) -> None:
        api.post(path.format(key=key), json.dumps(value))

    def delete(api: HttpClient, key: str) -> None:
        api.delete(path.format(key=key))

    register: Functions = {"read": read, "write": write, "delete": delete}
    return {
        **dict.fromkeys(REGISTER_MODELS, register),
        "set": {"read": read_set, "add": add},
        "counter": {"read": read, "add": add},
    }
