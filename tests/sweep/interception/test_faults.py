"""What each fault does to the server and to the client."""

import ssl

import pytest

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.machine.waits.waiting import START_REAL_S, wait_for
from cutheal.harness.sweep.interception.interceptor import Interceptor
from cutheal.harness.sweep.interception.records import BlockedWait, ClientReaction
from tests.sweep.interception.clients import Clients, finish, once
from tests.sweep.interception.servers import http_server

INCR = b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n"
PING = b"*1\r\n$4\r\nPING\r\n"

SEND_AND_REPORT = """
client = socket.create_connection(("127.0.0.1", PORT))
try:
    client.sendall(REQUEST)
    print(client.recv(100))
except ConnectionError:
    print("reset")
"""

POST_WITH_ONE_RETRY = """
import http.client, ssl
for attempt in range(2):
    if CA:
        api = http.client.HTTPSConnection("localhost", PORT, context=ssl.create_default_context(cadata=CA))
    else:
        api = http.client.HTTPConnection("127.0.0.1", PORT)
    try:
        api.request("POST", "/orders", b"order", HEADERS)
        print(api.getresponse().status)
        break
    except OSError:
        print("reset")
"""


def faulted_request(interceptor):
    requests = []

    def find():
        requests.extend(interceptor.take_requests())
        return next((request for request in requests if request.fault and request.reply), None)

    return wait_for("the server has answered the faulted request", find, bool, START_REAL_S)


@pytest.mark.parametrize(
    ("fault", "stored"), [(SweepFault.LOSE_REQUEST, None), (SweepFault.LOSE_REPLY, b"1")]
)
def test_lost_request_is_not_executed_and_lost_reply_is(clients, redis_port, redis_client, fault, stored):
    clients.interceptor.arm(once(fault, "INCR"))
    assert clients.run(SEND_AND_REPORT, PORT=redis_port, REQUEST=INCR) == ["reset"]
    (request,) = clients.interceptor.take_requests()
    assert redis_client.get("n") == stored
    assert (request.fault, request.is_delivered, request.reply is not None) == (fault, *[bool(stored)] * 2)


@pytest.mark.parametrize(
    ("fault", "stored"), [(SweepFault.LOSE_REQUEST, None), (SweepFault.LOSE_REPLY, b"30000")]
)
def test_large_pipeline_is_faulted_as_a_whole(clients, redis_port, redis_client, fault, stored):
    clients.interceptor.arm(once(fault, "MULTI+INCR+EXEC"))
    source = 'REQUEST = b"*1\\r\\n$5\\r\\nMULTI\\r\\n" + INCR * 30_000 + b"EXEC\\r\\n"' + SEND_AND_REPORT
    assert clients.run(source, PORT=redis_port, INCR=INCR) == ["reset"]
    assert redis_client.get("n") == stored


def test_only_the_chosen_request_is_lost_when_several_arrive_together(clients, redis_port, redis_client):
    clients.interceptor.arm(once(SweepFault.LOSE_REQUEST, "PING"))
    source = """
        client = socket.create_connection(("127.0.0.1", PORT))
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        for request in (INCR, PING, INCR):
            client.sendall(request)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
        try:
            client.recv(100)
        except ConnectionResetError:
            print("reset")
    """
    assert clients.run(source, PORT=redis_port, INCR=INCR, PING=PING) == ["reset"]
    assert wait_for("the first INCR is executed", lambda: redis_client.get("n"), bool, START_REAL_S) == b"1"


@pytest.mark.parametrize("headers", [{}, {"Expect": "100-continue"}])
@pytest.mark.parametrize(("fault", "copies"), [(SweepFault.LOSE_REQUEST, 1), (SweepFault.LOSE_REPLY, 2)])
def test_http_retry_duplicates_a_post_only_after_a_lost_reply(clients, api, fault, copies, headers):
    clients.interceptor.arm(once(fault, "POST /orders"))
    lines = clients.run(POST_WITH_ONE_RETRY, PORT=api.server_port, CA=None, HEADERS=headers)
    assert (lines, api.bodies) == (["reset", "200"], [b"order"] * copies)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(("fault", "copies"), [(SweepFault.LOSE_REQUEST, 1), (SweepFault.LOSE_REPLY, 2)])
def test_tls_is_faulted_by_turn_after_its_handshake(clients, fault, copies, version):
    clients.interceptor.arm(once(fault, "TLS"))
    with http_server(version) as api:
        lines = clients.run(POST_WITH_ONE_RETRY, PORT=api.server_port, CA=api.certificate, HEADERS={})
        wait_for("the posts are stored", lambda: len(api.bodies) >= copies, bool, START_REAL_S)
    assert (lines, api.bodies) == (["reset", "200"], [b"order"] * copies)
    (faulted,) = [request for request in clients.interceptor.take_requests() if request.fault]
    assert "HTTPConnection.request" in [frame.function for frame in faulted.stack]


@pytest.mark.parametrize(
    ("waiting", "expected"),
    [
        ("client.recv(1)", BlockedWait("recv", None)),
        ("client.settimeout(500); client.recv(1)", BlockedWait("poll", 500)),
        ("select.select([client], [], [], 400.5)", BlockedWait("select", 400.5)),
        (
            "poller = select.epoll(); poller.register(client, 1); poller.poll()",
            BlockedWait("epoll", None),
        ),
        ("set_option(socket.SO_KEEPALIVE, 1); client.recv(1)", BlockedWait("recv", None)),
        (
            "set_option(socket.SO_RCVTIMEO, pack('qq', 300, 0)); client.recv(1)",
            BlockedWait("recv", 300),
        ),
    ],
)
def test_half_open_connection_shows_how_the_client_waits(clients, echo_address, waiting, expected):
    interceptor = clients.interceptor
    interceptor.arm(once(SweepFault.HALF_OPEN, "bytes"))
    source = f"""
        import contextlib, functools, select
        from struct import pack
        client = socket.create_connection(ADDRESS)
        set_option = functools.partial(client.setsockopt, socket.SOL_SOCKET)
        client.sendall(b"hello")
        input()
        with contextlib.suppress(ConnectionResetError):
            {waiting}
    """
    process = clients.start(source, ADDRESS=echo_address)
    request = faulted_request(interceptor)
    assert interceptor.blocked_wait(request) is None
    print(file=process.stdin, flush=True)
    wait = wait_for("the client waits", lambda: interceptor.blocked_wait(request), bool, START_REAL_S)
    assert wait.system_call == expected.system_call
    assert wait.timeout_s == pytest.approx(expected.timeout_s, abs=0.1)
    interceptor.close_connection(request.connection.id, reset=True)
    finish(process)


@pytest.mark.parametrize(
    ("next_step", "reaction"),
    [("client.close()", ClientReaction.CLOSED), ("client.sendall(INCR)", ClientReaction.SENT_AGAIN)],
)
def test_half_open_connection_stays_silent_and_new_ones_work(clients, redis_port, next_step, reaction):
    clients.interceptor.arm(once(SweepFault.HALF_OPEN, "INCR"))
    source = f"""
        client = socket.create_connection(("127.0.0.1", PORT))
        client.sendall(INCR)
        input()
        {next_step}
        other = socket.create_connection(("127.0.0.1", PORT))
        other.sendall(INCR)
        print(other.recv(100))
    """
    process = clients.start(source, PORT=redis_port, INCR=INCR)
    request = faulted_request(clients.interceptor)
    print(file=process.stdin, flush=True)
    assert finish(process) == [repr(b":2\r\n")]
    assert request.reaction is reaction


def test_late_reply_reaches_the_next_request_on_the_connection(tmp_path, redis_port):
    source = """
        import select
        client = socket.create_connection(("127.0.0.1", PORT))
        client.sendall(INCR)
        input()
        print(select.select([client], [], [], 0)[0])
        client.sendall(PING)
        replies = client.makefile()
        print(replies.readline() + replies.readline(), end="")
    """
    with Interceptor(late_reply_s=600) as interceptor:
        interceptor.arm(once(SweepFault.LATE_REPLY, "INCR"))
        process = Clients(interceptor, tmp_path).start(source, PORT=redis_port, INCR=INCR, PING=PING)
        request = faulted_request(interceptor)
        print(file=process.stdin, flush=True)
        assert finish(process) == ["[]", ":1", "+PONG"]
    assert request.reaction is ClientReaction.SENT_AGAIN


def test_late_reply_arrives_by_itself_after_the_delay(tmp_path, redis_port):
    with Interceptor(late_reply_s=0.05) as interceptor:
        interceptor.arm(once(SweepFault.LATE_REPLY, "INCR"))
        lines = Clients(interceptor, tmp_path).run(SEND_AND_REPORT, PORT=redis_port, REQUEST=INCR)
        (request,) = interceptor.take_requests()
    assert (lines, request.fault, request.reaction) == ([repr(b":1\r\n")], SweepFault.LATE_REPLY, None)


def test_request_on_a_closed_idle_connection_is_recorded_and_not_executed(clients, redis_port, redis_client):
    interceptor = clients.interceptor
    source = """
        client = socket.create_connection(("127.0.0.1", PORT))
        client.sendall(PING)
        print(client.recv(100))
        print(client.recv(100))
        input()
        client.sendall(INCR)
    """
    process = clients.start(source, PORT=redis_port, INCR=INCR, PING=PING)
    process.stdout.readline()
    (connection,) = interceptor.open_connections()
    assert connection.is_idle
    interceptor.close_connection(connection.id)
    assert interceptor.open_connections() == []
    wait_for(
        "the server has closed too", redis_client.client_list, lambda found: len(found) == 1, START_REAL_S
    )
    print(file=process.stdin, flush=True)
    assert finish(process) == ["b''"]
    _, request = interceptor.take_requests()
    assert (request.label, request.found_connection_closed, request.is_delivered) == ("INCR", True, False)
    assert redis_client.get("n") is None


def test_disarmed_interceptor_faults_nothing(clients, redis_port):
    clients.interceptor.arm(lambda _request: SweepFault.LOSE_REQUEST)
    clients.interceptor.disarm()
    assert clients.run(SEND_AND_REPORT, PORT=redis_port, REQUEST=INCR) == [repr(b":1\r\n")]


def test_chooser_that_raises_does_not_block_the_client(clients, redis_port, capsys):
    clients.interceptor.arm(lambda _request: 1 / 0)
    assert clients.run(SEND_AND_REPORT, PORT=redis_port, REQUEST=INCR) == [repr(b":1\r\n")]
    assert "ZeroDivisionError" in capsys.readouterr().err


def test_reply_that_never_ends_is_lost_too(clients):
    clients.interceptor.arm(once(SweepFault.LOSE_REPLY, "GET /events"))
    source = """
        server = socket.create_server(("127.0.0.1", 0))
        client = socket.create_connection(server.getsockname())
        client.sendall(b"GET /events HTTP/1.1\\r\\n\\r\\n")
        accepted, _ = server.accept()
        accepted.recv(100)
        accepted.sendall(b"HTTP/1.1 200 OK\\r\\n\\r\\ndata: first")
        try:
            client.recv(100)
        except ConnectionResetError:
            print("reset")
    """
    assert clients.run(source) == ["reset"]


def test_request_that_stalls_halfway_is_forwarded_while_a_fault_is_armed(clients):
    clients.interceptor.arm(lambda _request: None)
    source = """
        server = socket.create_server(("127.0.0.1", 0))
        client = socket.create_connection(server.getsockname())
        client.sendall(HALF)
        print(server.accept()[0].recv(100) == HALF)
    """
    assert clients.run(source, HALF=INCR[:-3]) == ["True"]
