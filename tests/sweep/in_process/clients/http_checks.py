import importlib
import os
from contextlib import contextmanager, nullcontext
from functools import partial

import http_views
import pytest
from http_views import URL
from web import wsgi_application
from werkzeug.test import Client

CLIENT = os.environ["CLIENT"]
MOCKS = os.environ["VARIANTS"].split()
MARKS = {
    "lose_request": pytest.mark.sweep_fault("reset"),
    "lose_reply": pytest.mark.sweep_fault("lose_replies", reset=True),
    "respond_503": pytest.mark.sweep_fault("respond_503"),
    "respond_429": pytest.mark.sweep_fault("respond_429"),
}
CASES = [
    pytest.param(getattr(http_views, view), id=case, marks=MARKS[fault](at="http_views.py"))
    for case in os.environ["CASES"].split()
    for view, fault in [case.split(":")]
]


def method_of(view):
    return "PUT" if view is http_views.put else "POST"


def sender(mock):
    function = getattr(http_views, f"with_{CLIENT.removesuffix('2')}")
    if "httpx" not in CLIENT:
        return function
    module = importlib.import_module(CLIENT.removeprefix("async_"))
    transport = module.MockTransport(lambda _request: module.Response(201))
    return partial(function, module, transport if mock == "mock_transport" else None)


@contextmanager
def mocking_with_responses(_request, method):
    with importlib.import_module("responses").RequestsMock(assert_all_requests_are_fired=False) as mock:
        mock.add(method, URL, status=201)
        yield


@contextmanager
def mocking_with_requests_mock(_request, method):
    with importlib.import_module("requests_mock").Mocker() as mock:
        mock.request(method, URL, status_code=201)
        yield


@contextmanager
def mocking_with_respx(_request, method):
    with importlib.import_module("respx").mock(assert_all_called=False) as mock:
        mock.request(method, URL).respond(201)
        yield


@contextmanager
def mocking_with_pytest_httpx(request, method):
    request.getfixturevalue("httpx_mock").add_response(201, method=method, url=URL, is_optional=True)
    yield


@contextmanager
def mocking_with_vcr(request, method):
    """The cassette has the response only once."""
    interaction = {
        "request": {"method": method, "uri": URL, "body": "5", "headers": {}},
        "response": {"status": {"code": 201, "message": "Created"}, "headers": {}, "body": {"string": ""}},
    }
    path = request.getfixturevalue("tmp_path") / "cassette.yaml"
    path.write_text(importlib.import_module("yaml").dump({"version": 1, "interactions": [interaction]}))
    with importlib.import_module("vcr").use_cassette(str(path), record_mode="none"):
        yield


@pytest.fixture(params=MOCKS)
def send(request, view):
    mocking = globals().get(f"mocking_with_{request.param}")
    with mocking(request, method_of(view)) if mocking else nullcontext():
        yield sender(request.param)


@pytest.mark.parametrize("view", CASES)
def test_view(observed, send, view):
    observed["status"] = Client(wsgi_application(partial(view, send))).post("/pay").status_code
