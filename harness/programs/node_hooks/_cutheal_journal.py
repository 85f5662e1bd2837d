"""Writes a journal of what cannot be seen from outside a node: its files, connections and dead threads.

A file or a connection may be open for a millisecond, and asyncio logs no error of a task that is referenced.
Each line of the journal is a tuple of strings, as a Python literal: a kind, a subject and a detail.

This runs in the user's interpreter, from Python 3.8 on. It imports no module that the application could
shadow, or that gevent has to patch first. No error of a hook reaches it: see `_contained`.
"""

from __future__ import annotations

import os
import posix
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

JOURNAL_VARIABLE = "CUTHEAL_JOURNAL"
DESTINATIONS_SUFFIX = ".destinations"
"""The file with this suffix beside the journal is the record that `destination_watch` describes."""
FAULTS_SUFFIX = ".faults"
"""The file with this suffix grows by a byte before each fault. Unlike a clock, no fault distorts it."""

READ, WRITE, LOG = "read", "write", "log"
DIED, RETRACTED = "died", "retracted"
OUTLIVED = "outlived"
"""It follows the entry of a death if a fault began while that thread or task was running."""

_FILES_MAX = 20_000
_FAILED_TASKS_MAX = 32
_FAULTS_AT_START = "_cutheal_faults_at_start"
_GRACE_S = 0.02
"""How long a failed task has to be awaited before its error is recorded."""

_journal = ""
_files: set[tuple[str, str]] = set()
_destinations: dict[str, bytes] = {}
"""Each line of that record, with the list of ports for which it was written."""
_watched_classes: set[type] = set()
_failed_tasks: dict[tuple[str, str], Callable[[], Any]] = {}
"""A weak reference to each task that is on record, by its entry."""


def install() -> None:
    """Begin to write the journal if the environment names one, and remove that variable."""
    global _journal  # noqa: PLW0603
    _journal = os.environ.pop(JOURNAL_VARIABLE, "")
    handlers = {event: _contained(handler) for event, handler in _HANDLERS.items()}

    def on_event(event: str, arguments: tuple[Any, ...]) -> None:
        if event in handlers:
            handlers[event](*arguments)

    if _journal:
        sys.addaudithook(on_event)


def _contained(hook: Callable[..., None]) -> Callable[..., None]:
    """Keep a hook's own errors from the application, and skip it once the interpreter clears its modules.

    A signal handler can raise any exception in the middle of a hook, even an OSError. That one belongs to the
    application, and differs from the hook's own by having a frame of another module.
    """
    is_finalizing = sys.is_finalizing

    def call(*arguments: object) -> None:
        if is_finalizing():
            return
        try:
            hook(*arguments)
        except Exception as error:
            traceback = error.__traceback__
            while traceback and traceback.tb_frame.f_globals is globals():
                traceback = traceback.tb_next
            if traceback:
                raise

    return call


def _record(kind: str, subject: str, detail: str = "") -> None:
    _append(_journal, f"{(kind, subject, detail)!a}")


def _append(path: str, line: str) -> None:
    """Open the file each time, because a daemon closes the descriptors that it has inherited."""
    descriptor = posix.open(path, os.O_WRONLY | os.O_APPEND)
    try:
        posix.write(descriptor, f"{line}\n".encode())
    finally:
        posix.close(descriptor)


def _on_open(path: Any, _mode: object, flags: int) -> None:
    _before_thread()
    if not flags & (os.O_WRONLY | os.O_RDWR):
        _note_file(READ, path)
        return
    caller = sys._getframe(3).f_globals.get("__name__", "")  # noqa: SLF001 - above `on_event`
    _note_file(LOG if caller.partition(".")[0] in ("logging", "loguru") else WRITE, path)


def _on_sqlite_connect(database: Any) -> None:
    path, options = _text_of(database), ""
    if path.startswith("file:"):
        path, _, options = path[len("file:") :].partition("?")
    _note_file(READ if "mode=ro" in options else WRITE, path)


def _note_file(kind: str, path: Any) -> None:
    name = "" if isinstance(path, int) else _text_of(path)
    if name and not name.endswith((".py", ".pyc")) and not name.startswith(_journal):
        use = (kind, name if name.startswith("/") else f"{posix.getcwd()}/{name}")
        if use not in _files and len(_files) < _FILES_MAX:
            _files.add(use)
            _record(*use)


def _text_of(path: Any) -> str:
    name: str | bytes = posix.fspath(path)
    return name if isinstance(name, str) else name.decode(sys.getfilesystemencoding(), "surrogateescape")


def _on_destination(sock: Any, address: Any) -> None:
    if isinstance(address, tuple):
        _note_destination("udp" if sock.type == sys.modules["_socket"].SOCK_DGRAM else "tcp", *address[:2])


def _note_destination(protocol: str, host: object, port: object) -> None:
    _record_destination(f"{protocol} {host} {port}", str(port).encode())


def _on_new_program(*_: object) -> None:
    _record_destination("unseen a Python node has started another program during the cut", None)


def _record_destination(line: str, port: bytes | None) -> None:
    descriptor = posix.open(f"{_journal}{DESTINATIONS_SUFFIX}.ports", os.O_RDONLY)
    try:
        ports = posix.read(descriptor, 65_536)
    finally:
        posix.close(descriptor)
    if ports and _destinations.get(line) != ports and (port is None or port in ports.split()):
        _destinations[line] = ports
        _append(_journal + DESTINATIONS_SUFFIX, line)


def _watch_connections(loop_class: Any) -> None:
    """Record the connections of uvloop, which opens them in C, without an audit event."""
    create, on_connection = loop_class.create_connection, _contained(_note_destination)

    async def create_connection(
        loop: object, protocol_factory: object, host: object = None, port: object = None, **keywords: object
    ) -> object:
        on_connection("tcp", host, port)
        return await create(loop, protocol_factory, host, port, **keywords)

    create_connection.__wrapped__ = create  # type: ignore[attr-defined]
    loop_class.create_connection = create_connection
    create_endpoint = loop_class.create_datagram_endpoint
    on_endpoint = _contained(_on_unseen_datagrams)

    async def create_datagram_endpoint(*arguments: object, **keywords: object) -> object:
        on_endpoint()
        return await create_endpoint(*arguments, **keywords)

    create_datagram_endpoint.__wrapped__ = create_endpoint  # type: ignore[attr-defined]
    loop_class.create_datagram_endpoint = create_datagram_endpoint


def _on_unseen_datagrams() -> None:
    _append(_journal + DESTINATIONS_SUFFIX, "unwatched uvloop sends datagrams without the socket module")


def _describe(error: BaseException) -> str:
    try:
        return f"{type(error).__name__}: {error}".rstrip(": ")
    except Exception:  # noqa: BLE001 - its `__str__` is the user's code
        return type(error).__name__


def _count_faults() -> int:
    return posix.stat(_journal + FAULTS_SUFFIX).st_size


def _on_start(thread_or_task: Any) -> None:
    setattr(thread_or_task, _FAULTS_AT_START, _count_faults())


def _record_death(thread_or_task: Any, subject: str, error: str) -> None:
    _record(DIED, subject, error)
    if getattr(thread_or_task, _FAULTS_AT_START, 0) < _count_faults():
        _record(OUTLIVED, subject, error)


def _watch_threads(thread_class: Any) -> None:
    """Wrap each thread's own way to `threading.excepthook`, so that the application may replace that."""
    name, on_start, on_death = "_invoke_excepthook", _contained(_on_start), _contained(_on_thread_death)

    def invoke(thread: object) -> None:
        on_death(thread)
        thread.__dict__[name](thread)

    def on_creation(thread: object, own: object) -> None:
        vars(thread)[name] = own
        on_start(thread)

    setattr(thread_class, name, property(lambda _: invoke, on_creation))


def _on_thread_death(thread: Any) -> None:
    error = sys.exc_info()[1]
    if isinstance(error, Exception):
        _record_death(thread, f"thread {thread.name}", _describe(error))


def _watch_once(module: str, name: str, watch: Callable[[Any], None]) -> None:
    """Watch a class if the application has imported it."""
    found = getattr(sys.modules.get(module), name, None)
    if found is not None and found not in _watched_classes:
        _watched_classes.add(found)
        watch(found)


def _before_thread(*_: object) -> None:
    """Old versions of Python have no event for the start of a thread, so files and sockets call this too."""
    _watch_once("threading", "Thread", _watch_threads)


def _on_socket(*_: object) -> None:
    """An event loop creates a socket before it runs a task, except for uvloop outside the main thread."""
    _before_thread()
    _watch_once("asyncio", "BaseEventLoop", _watch_tasks)
    _watch_once("uvloop", "Loop", _watch_tasks)
    _retract_seen_errors()


def _watch_tasks(loop_class: Any) -> None:
    create, handle = loop_class.create_task, loop_class.call_exception_handler
    on_start, on_done, on_error = map(_contained, (_on_start, _on_task_done, _on_loop_error))

    def create_task(*arguments: object, **keywords: object) -> object:
        task = create(*arguments, **keywords)
        on_start(task)
        task.add_done_callback(on_done)
        return task

    def call_exception_handler(loop: object, context: dict[str, Any]) -> None:
        on_error(context)
        handle(loop, context)

    create_task.__wrapped__ = create  # type: ignore[attr-defined]  # Libraries inspect its signature.
    loop_class.create_task, loop_class.call_exception_handler = create_task, call_exception_handler
    if hasattr(loop_class, "_run_once"):
        _watch_iterations(loop_class)
    else:  # This is uvloop, which iterates in C.
        _watch_connections(loop_class)


def _watch_iterations(loop_class: Any) -> None:
    """Look at the failed tasks before the loop waits, because it may never wake again."""
    run, retract = loop_class._run_once, _contained(_retract_seen_errors)  # noqa: SLF001

    def run_once(loop: object) -> None:
        if _failed_tasks:
            retract()
        run(loop)

    loop_class._run_once = run_once  # noqa: SLF001


def _on_loop_error(context: dict[str, Any]) -> None:
    if context["message"].endswith("exception was never retrieved"):
        task = context["future"]
        _record_death(task, *_describe_task(task))  # This fails for a future that is no task.


def _has_unseen_error(task: Any) -> bool:
    """`task.exception()` would itself count as seeing it, and so silence asyncio's own message."""
    return getattr(task, "_log_traceback", False) and isinstance(getattr(task, "_exception", None), Exception)


def _describe_task(task: Any) -> tuple[str, str]:
    function = getattr(task.get_coro(), "__name__", "?")
    return f"task {task.get_name()} ({function})", _describe(task._exception)  # noqa: SLF001


def _on_task_done(task: Any) -> None:
    _retract_seen_errors()
    if _has_unseen_error(task):
        task.get_loop().call_later(_GRACE_S, _contained(_on_grace_over), sys.modules["_weakref"].ref(task))


def _on_grace_over(reference: Callable[[], Any]) -> None:
    if _has_unseen_error(task := reference()) and len(_failed_tasks) < _FAILED_TASKS_MAX:
        entry = _describe_task(task)
        if _failed_tasks.setdefault(entry, reference) is reference:
            _record_death(task, *entry)


def _retract_seen_errors() -> None:
    """This runs only when the node is active anyway, so that an idle one is never woken."""
    for entry, reference in list(_failed_tasks.items()):
        if not _has_unseen_error(reference()) and _failed_tasks.pop(entry, None) is reference:
            _record(RETRACTED, *entry)


_HANDLERS: dict[str, Callable[..., None]] = {
    "_thread.start_joinable_thread": _before_thread,  # from Python 3.13 on
    "_thread.start_new_thread": _before_thread,
    "open": _on_open,
    "os.rename": lambda _source, target, *_: _note_file(WRITE, target),
    "os.posix_spawn": _on_new_program,
    "os.system": _on_new_program,
    "socket.connect": _on_destination,
    "socket.sendmsg": _on_destination,
    "socket.sendto": _on_destination,
    "socket.__new__": _on_socket,
    "sqlite3.connect": _on_sqlite_connect,
    "subprocess.Popen": _on_new_program,
}
