"""Each request carries the stack that sent it, whichever thread, task, process or C library that was."""

import pytest

from tests.sweep.interception.clients import functions

pytestmark = pytest.mark.takes_long

ASYNCIO_CLIENT = """
import asyncio
async def round_trip(streams):
    reader, writer = streams
    writer.write(b"GET / HTTP/1.1\\r\\n\\r\\n")
    await reader.readuntil(b"ok")
async def directly(streams):
    await round_trip(streams)
async def in_new_task(streams):
    await asyncio.wait_for(asyncio.shield(round_trip(streams)), 60)
async def main():
    first, second = [await asyncio.open_connection("localhost", PORT, ssl=context) for _ in range(2)]
    await asyncio.gather(directly(first), in_new_task(second))
    for _, writer in (first, second):
        writer.transport.abort()
import ssl
context = CA and ssl.create_default_context(cadata=CA)
if LOOP == "uvloop":
    import uvloop
    install_hooks()
    uvloop.run(main())
else:
    asyncio.run(main())
"""

BLOCKING_DRIVER = """
def read():
    db.cursor().execute("SELECT 1")
db = driver.connect(URL)
db.autocommit = True
read()
"""

ASYNC_DRIVER = """
import asyncio
async def read():
    async with await driver.AsyncConnection.connect(URL, autocommit=True) as db:
        await db.execute("SELECT 1")
asyncio.run(read())
"""

SEND_FROM_C = """
import ctypes, threading
def send_from_c(client):
    # PyDLL keeps the GIL during the calls, so no other thread could read this stack.
    libc = ctypes.PyDLL(None)
    assert libc.send(client.fileno(), b"hello", 5, 0) == 5
    assert libc.recv(client.fileno(), ctypes.create_string_buffer(50), 50, 0) == 5
"""


def test_stack_has_the_path_line_and_qualified_name_of_each_frame(clients, echo_address):
    source = """
        class Shop:
            def buy(self):
                with socket.create_connection(ADDRESS) as client:
                    client.sendall(b"hello"); print(__file__, sys._getframe().f_lineno)
                    client.recv(5)
        Shop().buy()
    """
    (line,) = clients.run(source, ADDRESS=echo_address)
    (request,) = clients.interceptor.take_requests()
    assert [frame.function for frame in request.stack] == ["Shop.buy", "<module>"]
    assert f"{request.stack[0].path} {request.stack[0].line}" == line


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@pytest.mark.parametrize("server", ["api", "tls_api"])
def test_task_has_its_own_stack_followed_by_its_creators(clients, request, loop, server):
    pytest.importorskip(loop)
    api = request.getfixturevalue(server)
    requests = clients.requests_of(ASYNCIO_CLIENT, PORT=api.server_port, LOOP=loop, CA=api.certificate)
    assert sorted(map(functions, requests)) == [
        ["round_trip", "directly", "main", "<module>"],
        ["round_trip", "in_new_task", "main", "<module>"],
    ]


def test_threads_pools_and_forked_children_have_their_own_stacks(clients, echo_address):
    source = """
        import threading
        from concurrent.futures import ThreadPoolExecutor
        client = socket.create_connection(ADDRESS)
        def round_trip():
            client.sendall(b"hello")
            client.recv(5)
        def in_thread():
            round_trip()
        def submitter():
            with ThreadPoolExecutor() as pool:
                pool.submit(round_trip).result()
        def in_child():
            round_trip()
            os._exit(0)
        thread = threading.Thread(target=in_thread)
        thread.start()
        thread.join()
        submitter()
        os.waitpid(os.fork() or in_child(), 0)
        round_trip()
    """
    assert list(map(functions, clients.requests_of(source, ADDRESS=echo_address))) == [
        ["round_trip", "in_thread"],
        ["round_trip", "submitter", "<module>"],
        ["round_trip", "in_child", "<module>"],
        ["round_trip", "<module>"],
    ]


def test_c_library_without_a_hook_has_the_stack_of_each_of_its_threads(clients, echo_address):
    source = """
def première(client):
    for _ in range(30):
        send_from_c(client)
def second(client):
    for _ in range(30):
        send_from_c(client)
threads = [
    threading.Thread(target=target, args=[socket.create_connection(ADDRESS)]) for target in (première, second)
]
[thread.start() for thread in threads], [thread.join() for thread in threads]
"""
    requests = clients.requests_of(SEND_FROM_C + source, ADDRESS=echo_address)
    assert len(requests) == 60
    assert {(request.connection.id, *functions(request)) for request in requests} == {
        (1, "send_from_c", "première"),
        (2, "send_from_c", "second"),
    }


def test_c_library_in_a_thread_that_blocks_the_signal_still_sends(clients, echo_address):
    source = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGURG])
send_from_c(socket.create_connection(ADDRESS))
"""
    (request,) = clients.requests_of(SEND_FROM_C + source, ADDRESS=echo_address)
    assert request.stack == ()


@pytest.mark.parametrize(
    ("module", "program"),
    [("psycopg", BLOCKING_DRIVER), ("psycopg2", BLOCKING_DRIVER), ("psycopg", ASYNC_DRIVER)],
    ids=["psycopg", "psycopg2", "async psycopg"],
)
@pytest.mark.parametrize("has_hook", [True, False], ids=["hook", "no hook"])
def test_libpq_has_the_stack_of_its_caller(clients, postgresql_url, module, program, has_hook):
    pytest.importorskip(module)
    source = f"import {module} as driver\nif {has_hook}: install_hooks()\n{program}"
    (request,) = clients.requests_of(source, URL=postgresql_url)
    assert (request.label, functions(request)) == ("SELECT", ["read", "<module>"])
    assert bool(request.call_ids) is has_hook


def test_call_ids_tell_a_retry_from_a_new_call(clients, echo_address):
    source = """
        client = socket.create_connection(ADDRESS)
        def send():
            client.sendall(b"hello")
            client.recv(5)
        def retry():
            for _ in range(2):
                send()
        for _ in range(2):
            retry()
    """
    requests = clients.requests_of(source, ADDRESS=echo_address)
    assert len({request.stack for request in requests}) == 1
    calls_by_frame = zip(*(request.call_ids for request in requests), strict=True)
    assert [len(set(calls)) for calls in calls_by_frame] == [4, 2, 1]


def test_requests_without_replies_keep_their_own_stack_and_scope(clients, memcached_port):
    source = """
        client = socket.create_connection(("127.0.0.1", PORT))
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)  # The proxy reads all three at once.
        def store():
            client.sendall(b"set n 0 0 1 noreply\\r\\n")
            client.sendall(b"1\\r\\n")
        def count():
            client.sendall(b"incr n 1 noreply\\r\\n")
        set_scope("setup", stacks=False)
        store()
        set_scope("call")
        store()
        count()
        set_scope("teardown")
        client.close()
    """
    requests = clients.requests_of(source, PORT=memcached_port)
    assert [(request.label, request.scope, functions(request)[:1]) for request in requests] == [
        ("SET", "setup", []),
        ("SET", "call", ["store"]),
        ("INCR", "call", ["count"]),
    ]
    assert not any(request.expects_reply for request in requests)


def test_partial_sends_do_not_shift_the_stacks_of_later_requests(clients, redis_port):
    source = """
        import asyncio, redis.asyncio
        async def store(client):
            await client.set("large", bytes(20_000_000))
        async def count(client):
            await client.incr("n")
        async def main():
            async with redis.asyncio.Redis(port=PORT, socket_timeout=None) as client:
                await store(client)
                await count(client)
        asyncio.run(main())
    """
    requests = clients.requests_of(source, PORT=redis_port)
    assert [(request.label, functions(request)[0]) for request in requests] == [
        ("SET", "store"),
        ("INCRBY", "count"),
    ]


def test_endless_chain_of_tasks_defines_a_bounded_number_of_stacks(clients):
    source = """
        import asyncio
        from cutheal.harness.sweep.interception import hooks
        async def step(remaining, done):
            if remaining:
                asyncio.create_task(step(remaining - 1, done))
            else:
                done.set()
        async def main():
            for length in (1000, 2000):
                done = asyncio.Event()
                await step(length, done)
                await done.wait()
                print(len(hooks._journal()._stacks))
        asyncio.run(main())
    """
    after_short_chain, after_long_chain = clients.run(source)
    assert after_short_chain == after_long_chain


def test_socket_class_that_replaces_the_standard_one_is_not_wrapped(clients, echo_address):
    """gevent and eventlet do this. Their sends get a stack as those of a C library do."""
    source = """
        import _socket
        class GreenSocket:
            def __init__(self):
                self.inner = _socket.socket()
            def sendall(self, data):
                self.inner.sendall(data)
        socket.socket = GreenSocket
        install_hooks()
        client = socket.socket()
        client.inner.connect(ADDRESS)
        client.sendall(b"hello")
        client.inner.recv(5)
    """
    (request,) = clients.requests_of(source, ADDRESS=echo_address)
    assert functions(request) == ["sendall", "<module>"]
