"""Requests that share a call site, because a sweep cannot read them or one thread sends them all."""

import pytest

from tests.sweep.sample_project import PytestRun, SampleProject

pytestmark = pytest.mark.takes_long

LINE_CLIENT = """
import queue, socket, threading
from concurrent.futures import Future

def exchange(port, tls, lines):
    connection = socket.create_connection(("127.0.0.1", port), 30)
    with tls.wrap_socket(connection, server_hostname="localhost") if tls else connection as connection:
        for line in lines:
            connection.sendall(line + b"\\n")
            if not connection.recv(16):
                raise ConnectionError

def in_one_call(port, tls):
    for _ in range(2):
        try:
            return exchange(port, tls, [b"1", b"2", b"charge"])
        except OSError:
            continue

outbox = queue.Queue()

def write():
    while True:
        arguments, future = outbox.get()
        try:
            future.set_result(exchange(*arguments))
        except OSError as error:
            future.set_exception(error)

threading.Thread(target=write, daemon=True).start()

def send(*arguments):
    outbox.put((arguments, future := Future()))
    future.result()

def through_a_writer(port, tls):
    for _ in range(10):
        send(port, tls, [b"hello"])
    try:
        send(port, tls, [b"charge"])
    except OSError:
        send(port, tls, [b"charge"])
"""

LINE_TESTS = """
import socketserver, ssl, threading, pytest, trustme
from shop import own

authority = trustme.CA()
client_tls, server_tls = ssl.create_default_context(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
authority.configure_trust(client_tls)
authority.issue_cert("localhost").configure_cert(server_tls)

@pytest.mark.parametrize("function", ["in_one_call", "through_a_writer"])
@pytest.mark.parametrize("has_tls", [True, False], ids=["tls", "plain"])
def test_charge(function, has_tls):
    lines = []

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with server_tls.wrap_socket(self.request, server_side=True) if has_tls else self.request as peer:
                for line in peer.makefile("rb"):
                    lines.append(line)
                    peer.sendall(b"ok")

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            getattr(own, function)(server.server_address[1], has_tls and client_tls)
        finally:
            server.shutdown()
    assert lines.count(b"charge\\n") == 1
"""

HTTPS_CLIENT = """
import requests

def get(url, certificates):
    return requests.get(url, verify=certificates, timeout=30).status_code
"""

HTTPS_TESTS = """
import http.server, ssl, threading, trustme
from shop import own

authority, tls = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
authority.issue_cert("127.0.0.1").configure_cert(tls)

def test_get():
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            with authority.cert_pem.tempfile() as certificates:
                assert own.get(f"https://127.0.0.1:{server.server_port}", certificates) == 501
        finally:
            server.shutdown()
"""

GRPC_CLIENT = """
import itertools
import grpc

is_retry_sent = itertools.cycle([True, False])

def call(address, method):
    # In the global pool, a new channel can still find the connection that has just been reset.
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    options.append(("grpc.enable_retries", 0))
    with grpc.insecure_channel(address, options) as channel:
        channel.unary_unary(f"/bank.Bank/{method}")(b"ann", timeout=30)

def charge(address):
    try:
        call(address, "Charge")
    except grpc.RpcError:
        if next(is_retry_sent):  # With a shared channel, chance decides whether it meets the dead connection.
            call(address, "Charge")
"""

GRPC_TESTS = """
from concurrent.futures import ThreadPoolExecutor
import grpc
from shop import own

def test_charge():
    charges = []
    methods = {
        "Balance": grpc.unary_unary_rpc_method_handler(lambda *_: b"10"),
        "Charge": grpc.unary_unary_rpc_method_handler(lambda *_: charges.append(1) or b"ok"),
    }
    server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler("bank.Bank", methods)])
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    try:
        own.call(address, "Balance")
        own.charge(address)
    finally:
        server.stop(0).wait()
    assert len(charges) == 1
"""


def sweep(shop: SampleProject, client: str, tests: str, *arguments: str) -> PytestRun:
    shop.write("shop/own.py", client)
    shop.write("checks/own_checks.py", tests)
    return shop.sweep("checks/own_checks.py", *arguments)


@pytest.mark.slow
@pytest.mark.parametrize("encryption", ["tls", "plain"])
def test_a_later_round_trip_of_one_call_gets_a_fault(shop: SampleProject, encryption: str) -> None:
    pytest.importorskip("trustme")
    run = sweep(shop, LINE_CLIENT, LINE_TESTS, "-k", f"{encryption} and in_one_call")
    (finding,) = run.findings
    assert (finding["kind"], finding["cause"]["function"]) == ("unsafe_retry", "in_one_call")


@pytest.mark.slow
def test_the_requests_of_a_writer_thread_are_told_apart_and_the_untried_ones_named(
    shop: SampleProject,
) -> None:
    pytest.importorskip("trustme")
    run = sweep(shop, LINE_CLIENT, LINE_TESTS, "-k", "plain and through_a_writer")
    assert [finding["kind"] for finding in run.findings] == ["unsafe_retry"]
    assert ["unsafe_retry"] in [spot["checks"] for spot in run.report["operations"][0]["blind_spots"]]


@pytest.mark.slow
def test_a_grpc_retry_is_found_at_its_caller_although_it_is_not_always_sent(shop: SampleProject) -> None:
    pytest.importorskip("grpc")
    run = sweep(shop, GRPC_CLIENT, GRPC_TESTS)
    assert {site["site"]["label"] for site in run.report["sites"]} == {
        "gRPC /bank.Bank/Balance",
        "gRPC /bank.Bank/Charge",
    }
    (finding,) = run.findings
    assert (finding["kind"], finding["cause"]["function"]) == ("unsafe_retry", "charge")


def test_https_is_named_as_a_blind_spot_for_error_responses(shop: SampleProject) -> None:
    pytest.importorskip("trustme")
    run = sweep(shop, HTTPS_CLIENT, HTTPS_TESTS)
    (operation,) = run.report["operations"]
    assert ["error_as_success", "early_retry"] in [spot["checks"] for spot in operation["blind_spots"]]
