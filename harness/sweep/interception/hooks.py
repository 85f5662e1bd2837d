"""Runs in the test process, and tells the proxy which Python stack each send comes from.

The proxy cannot ask when a request arrives, because an asyncio task has yielded by then. The wrappers here
therefore announce each send in the journal. They are an optimization, and a source of better stacks: what a C
library sends without passing one of them gets its stack from `faulthandler` (see `stack_dumps`).
"""

import _socket
import asyncio
import ctypes
import errno
import faulthandler
import gc
import os
import socket
import ssl
import subprocess
import sys
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache, wraps
from threading import get_native_id
from types import FrameType
from typing import Any

from cutheal.harness.sweep.interception import journal_format
from cutheal.harness.sweep.interception.journal_format import (
    ANNOUNCED_FLAG,
    CONNECT,
    ENTER,
    LEAVE,
    NEXT_PROCESS,
    RPC,
    SEND,
    SPAWN,
    UNKNOWN_SIZE,
    UNSENT,
)
from cutheal.harness.sweep.interception.journal_writer import CapturedStack, JournalWriter, open_inherited

Method = Callable[..., Any]
Wrap = Callable[[JournalWriter, Method], Method]

__tracebackhide__ = True

_IMMUTABLE_TYPE_FLAG = 1 << 8
_wrapped: set[tuple[type, str]] = set()
_socket_type = vars(_socket.socket)["type"].__get__
"""Reads `socket.type` without converting it to an enum, which is slow."""


def install_hooks() -> None:
    """Wrap the standard library, and the supported C libraries that have been imported so far.

    It may be called again after more imports. It does nothing in a process that no `Interceptor` has started.
    """
    journal = _journal()
    if journal is None:
        return
    methods: list[tuple[type, str, Wrap]] = [
        (asyncio.BaseEventLoop, "create_task", _wrap_create_task),
        (ThreadPoolExecutor, "submit", _wrap_submit),
        (subprocess.Popen, "__init__", _wrap_popen),
    ]
    for owner, name, wrap in _SOCKET_METHODS:
        if owner.__module__ in ("socket", "ssl"):  # gevent and others put their own classes in these modules.
            methods.append((owner, name, wrap))
    for module_name, class_name, method_names, wrap in _LIBRARY_METHODS:
        library_class = getattr(sys.modules.get(module_name), class_name, None)
        if isinstance(library_class, type):  # A project may have replaced the library with a mock.
            names = [name for name in method_names.split() if hasattr(library_class, name)]
            methods += [(library_class, name, wrap) for name in names]
    for owner, name, wrap in methods:
        if (owner, name) not in _wrapped:
            _wrapped.add((owner, name))
            original = getattr(owner, name)
            _set_method(owner, name, wraps(original)(wrap(journal, original)))


def set_scope(scope: str, *, stacks: bool = True) -> None:
    """Set `Request.scope` for all that the filtered processes send from now on.

    Args:
        scope: Any text, such as a test's ID and phase.
        stacks: Whether to capture stacks. Turning them off makes requests cheaper.
    """
    journal = _journal()
    if journal is not None:
        journal.wants_stacks = stacks
        journal.append(journal_format.SCOPE, size=stacks, payload=scope.encode(errors="surrogatepass"))


def capture_stack() -> CapturedStack:
    """Return the stack of the caller, for a request that is made inside the process."""
    journal = _journal()
    assert journal is not None
    return journal.capture(sys._getframe(1))  # noqa: SLF001


def observe(on_frames: Callable[[list[FrameType]], None], on_task: Callable[[Any], None]) -> None:
    """Set the callbacks that `JournalWriter` describes."""
    journal = _journal()
    assert journal is not None
    journal.on_frames, journal.on_task = on_frames, on_task


@cache
def _journal() -> JournalWriter | None:
    if journal_format.JOURNAL_VARIABLE not in os.environ:
        return None
    journal = JournalWriter(os.environ[journal_format.JOURNAL_VARIABLE], install_hooks.__code__.co_filename)
    dump_file = open_inherited(os.environ[journal_format.STACK_DUMP_VARIABLE])
    faulthandler.register(journal_format.STACK_DUMP_SIGNAL, dump_file, all_threads=False)
    os.register_at_fork(after_in_child=journal.announce_process)
    return journal


def _set_method(owner: type, name: str, method: Method) -> None:
    if not owner.__flags__ & _IMMUTABLE_TYPE_FLAG:
        setattr(owner, name, method)
        return
    # A type that is defined in C rejects assignments, but its methods are in an ordinary dictionary.
    (attributes,) = gc.get_referents(vars(owner))
    attributes[name] = method
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(owner))


def _size_of(data: Any) -> int:
    if type(data) is bytes:
        return len(data)
    with suppress(TypeError, ValueError), memoryview(data) as view:
        return view.nbytes
    return 0  # The wrapped method is about to raise the proper error.


def _wrap_send(journal: JournalWriter, original: Method) -> Method:
    def send(sock: socket.socket, data: Any, flags: int = 0, /) -> Any:
        if _socket_type(sock) != socket.SOCK_STREAM:
            return original(sock, data, flags)
        size_bytes = _size_of(data)
        inode = journal.announce(SEND, sock.fileno(), size_bytes)
        try:
            sent_bytes = original(sock, data, flags | ANNOUNCED_FLAG)
        except BaseException:
            journal.append(UNSENT, inode, UNKNOWN_SIZE if original.__name__ == "sendall" else size_bytes)
            raise
        if sent_bytes is not None and sent_bytes < size_bytes:
            journal.append(UNSENT, inode, size_bytes - sent_bytes)
        return sent_bytes

    return send


def _wrap_send_of_unknown_size(journal: JournalWriter, original: Method) -> Method:
    def send(sock: socket.socket, /, *args: Any, **kwargs: Any) -> Any:
        journal.announce(SEND, sock.fileno(), UNKNOWN_SIZE)
        return original(sock, *args, **kwargs)

    return send


def _wrap_connect(journal: JournalWriter, original: Method) -> Method:
    """A signal can interrupt a suspended connect() before it has begun. Python takes that for a success."""

    def connect(sock: socket.socket, address: Any, /) -> Any:
        while True:
            if journal.wants_stacks:
                journal.append_stack(CONNECT, get_native_id())
            try:
                error = original(sock, address)
            except InterruptedError:
                continue
            if not (error == errno.EINTR if error else _has_no_port(sock)):
                return error

    return connect


def _has_no_port(sock: socket.socket) -> bool:
    is_tcp = _socket_type(sock) == socket.SOCK_STREAM and sock.family in (socket.AF_INET, socket.AF_INET6)
    return is_tcp and _socket.socket.getsockname(sock)[1] == 0


def _wrap_popen(journal: JournalWriter, original: Method) -> Method:
    """The new process may connect before its ID is known here."""

    def initialize(process: subprocess.Popen[Any], /, *args: Any, **kwargs: Any) -> None:
        journal.append_stack(SPAWN, NEXT_PROCESS)
        try:
            original(process, *args, **kwargs)
        finally:
            journal.append_stack(SPAWN, getattr(process, "pid", None) or os.getpid())

    return initialize


def _wrap_create_task(journal: JournalWriter, original: Method) -> Method:
    """`wait_for`, `gather` and `shield` send from a task whose own stack has none of the project's frames."""

    def create_task(loop: asyncio.AbstractEventLoop, /, *args: Any, **kwargs: Any) -> Any:
        task = original(loop, *args, **kwargs)
        with suppress(TypeError):  # A task factory may return something that cannot be a weak key.
            journal.task_origins[task] = journal.capture(sys._getframe(1))  # noqa: SLF001
        journal.on_task(task)
        return task

    return create_task


def _wrap_submit(journal: JournalWriter, original: Method) -> Method:
    def submit(executor: ThreadPoolExecutor, function: Method, /, *args: Any, **kwargs: Any) -> Any:
        if type(executor).__name__ == "InterpreterPoolExecutor":  # It would have to pickle the job below.
            return original(executor, function, *args, **kwargs)
        origin = journal.capture(sys._getframe(1))  # noqa: SLF001

        def job() -> Any:
            # asgiref runs a job in the thread that waits for it, which goes on with its own work afterwards.
            earlier = getattr(journal.thread_origin, "job", None)
            journal.thread_origin.job = origin, id(sys._getframe())  # noqa: SLF001
            try:
                return function(*args, **kwargs)
            finally:
                journal.thread_origin.job = earlier

        return original(executor, job)

    return submit


def _wrap_uvloop_write(journal: JournalWriter, original: Method) -> Method:
    """uvloop makes the system call later, when the task that wrote has yielded."""

    def write(transport: asyncio.WriteTransport, data: Any, /) -> Any:
        sock = transport.get_extra_info("socket")
        if sock is not None and not transport.is_closing():
            is_exact = original.__name__ == "write" and transport.get_extra_info("sslcontext") is None
            journal.announce(SEND, sock.fileno(), _size_of(data) if is_exact else UNKNOWN_SIZE)
        return original(transport, data)

    return write


def _descriptor_of(connection_or_cursor: Any) -> int:
    try:
        return int(getattr(connection_or_cursor, "connection", connection_or_cursor).fileno())
    except Exception:  # noqa: BLE001 - the connection is closed, and each driver has its own error for that
        return -1


def _wrap_driver_call(journal: JournalWriter, original: Method) -> Method:
    def call(connection_or_cursor: Any, /, *args: Any, **kwargs: Any) -> Any:
        inode = journal.announce(ENTER, _descriptor_of(connection_or_cursor), UNKNOWN_SIZE)
        try:
            return original(connection_or_cursor, *args, **kwargs)
        finally:
            journal.append(LEAVE, inode)

    return call


def _wrap_async_driver_call(journal: JournalWriter, original: Method) -> Method:
    async def call(connection: Any, /, *args: Any, **kwargs: Any) -> Any:
        inode = journal.announce(ENTER, _descriptor_of(connection), UNKNOWN_SIZE)
        try:
            return await original(connection, *args, **kwargs)
        finally:
            journal.append(LEAVE, inode)

    return call


def _wrap_rpc(journal: JournalWriter, original: Method) -> Method:
    def call(stub: Any, /, *args: Any, **kwargs: Any) -> Any:
        if isinstance(method := getattr(stub, "_method", None), bytes):
            journal.append_stack(RPC, zlib.crc32(method))
        return original(stub, *args, **kwargs)

    return call


_RPC_CLASSES = [
    f"{sent}{received}MultiCallable" for sent in ("Unary", "Stream") for received in ("Unary", "Stream")
]
_SOCKET_METHODS: list[tuple[type, str, Wrap]] = [
    (socket.socket, "connect", _wrap_connect),
    (socket.socket, "connect_ex", _wrap_connect),
    (socket.socket, "send", _wrap_send),
    (socket.socket, "sendall", _wrap_send),
    (socket.socket, "sendmsg", _wrap_send_of_unknown_size),
    (ssl.SSLSocket, "send", _wrap_send_of_unknown_size),
    (ssl.SSLSocket, "write", _wrap_send_of_unknown_size),
]
_LIBRARY_METHODS: list[tuple[str, str, str, Wrap]] = [
    ("asgiref.current_thread_executor", "CurrentThreadExecutor", "submit", _wrap_submit),
    ("uvloop", "Loop", "create_task", _wrap_create_task),
    ("uvloop.loop", "TCPTransport", "write writelines", _wrap_uvloop_write),
    ("uvloop.loop", "UnixTransport", "write writelines", _wrap_uvloop_write),
    ("uvloop.loop", "_SSLProtocolTransport", "write writelines", _wrap_uvloop_write),
    ("psycopg", "Connection", "wait", _wrap_driver_call),
    ("psycopg", "AsyncConnection", "wait", _wrap_async_driver_call),
    ("psycopg2.extensions", "cursor", "execute executemany", _wrap_driver_call),
    ("psycopg2.extensions", "connection", "commit rollback", _wrap_driver_call),
    *(("grpc._channel", f"_{name}", "__call__ with_call future", _wrap_rpc) for name in _RPC_CLASSES),
    *(("grpc.aio._channel", name, "__call__", _wrap_rpc) for name in _RPC_CLASSES),
]
