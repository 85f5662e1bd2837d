"""What a history records for the result of a client's function."""

from decimal import Decimal
from types import SimpleNamespace
from uuid import UUID

import pytest
import requests

from cutheal import Refused, http_route
from cutheal.harness.checkers.history import Call
from cutheal.harness.workload.clients import FunctionClient


def recorded(f, result):
    client = FunctionClient({f: lambda *_: result}, SimpleNamespace(name="s1"), lambda _: object(), ())
    return client.do(Call(f=f, key="k"))


@pytest.mark.parametrize(
    ("result", "expected"),
    [(memoryview(b"a"), "a"), (Decimal(7), 7), (Decimal("0.5"), 0.5), (UUID(int=0), str(UUID(int=0)))],
)
def test_the_usual_types_of_database_drivers_are_converted(result, expected):
    assert recorded("read", result) == expected


@pytest.mark.parametrize("f", ["read", "dequeue", "generate"])
def test_an_unknown_type_is_not_recorded_as_null(f):
    with pytest.raises(TypeError, match=f"{f}=.*Response"):
        recorded(f, [requests.Response()])


@pytest.mark.parametrize("f", ["write", "acquire"])
def test_a_receipt_is_ignored(f):
    assert recorded(f, requests.Response()) is None


def test_a_write_that_is_redirected_is_not_acknowledged():
    response = requests.Response()
    response.status_code = 307
    with pytest.raises(Refused, match="307"):
        http_route("/keys/{key}")["map"]["write"](SimpleNamespace(put=lambda *_: response), "k", "a")
