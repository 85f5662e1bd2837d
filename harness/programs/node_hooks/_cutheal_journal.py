"""Writes a journal of what cannot be seen from outside a node: its files, connections and dead threads.

A file or a connection may be open for a millisecond, and asyncio logs no error of a task that is referenced.
Each line of the journal is a tuple of strings, as a Python literal: a kind, a subject and a detail.

This runs in the user's interpreter, from Python 3.8 on. It imports neither cutheal, nor a module such as
`asyncio` or `ssl`, which gevent has to patch first.
"""

# ruff: noqa: PTH100 - pathlib would slow every start down
from __future__ import annotations

import os
import sys
import threading

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

JOURNAL_VARIABLE = "CUTHEAL_JOURNAL"
WATCHED_VARIABLE = "CUTHEAL_WATCHED_ADDRESSES"
"""Lists the addresses to which each connection is recorded, separated by commas."""

INSTALLED = "installed"
READ, WRITE, LOG = "read", "write", "log"
CONNECT = "connect"
DIED, RETRACTED = "died", "retracted"

_FILES_MAX = 20_000
_FIRST_LOOK_S = 0.02
"""How long a failed task has to be awaited before its error is recorded."""
_NEXT_LOOK_S = 0.1
_CODE_SUFFIXES = (".py", ".pyc")

_journal = ""
_files: set[tuple[str, str]] = set()
_watched_addresses: set[str] = set()
_watched_loops: set[type] = set()


def install() -> None:
    """Begin to write the journal, if the environment names one."""
    global _journal  # noqa: PLW0603 - the application may clear its environment later
    is_installed = bool(_journal)
    _journal = os.environ.get(JOURNAL_VARIABLE, "")
    _watched_addresses.update(os.environ.get(WATCHED_VARIABLE, "").split(","))
    if _journal and not is_installed:
        _record(INSTALLED, "")
        _watch_threads()
        sys.addaudithook(_on_event)


def parse(lines: list[str]) -> list[tuple[str, str, str]]:
    """Return the entries in some lines of a journal. The test's process calls this."""
    import ast  # noqa: PLC0415 - no node needs it

    entries = []
    for line in lines:
        try:
            entries.append(ast.literal_eval(line))
        except (SyntaxError, ValueError):  # A full disk has cut it short.
            continue
    return entries


def _record(kind: str, subject: str, detail: str = "") -> None:
    """Open the journal each time, because a daemon closes the descriptors that it has inherited."""
    try:
        descriptor = os.open(_journal, os.O_WRONLY | os.O_APPEND)
        try:
            os.write(descriptor, f"{(kind, subject, detail)!a}\n".encode())
        finally:
            os.close(descriptor)
    except OSError:  # The process has become another user, or the cluster is gone.
        return


def _on_event(event: str, arguments: tuple[Any, ...]) -> None:
    if event in _HANDLERS:
        try:
            _HANDLERS[event](*arguments)
        except Exception:  # noqa: BLE001 - an audit hook's error would fail the application's own call
            return


def _on_open(path: Any, _mode: object, flags: int) -> None:
    if isinstance(path, int) or path == _journal:
        return
    if not flags & (os.O_WRONLY | os.O_RDWR):
        _note_file(READ, path)
        return
    caller = sys._getframe(2).f_globals.get("__name__", "")  # noqa: SLF001 - above `_on_event`
    _note_file(LOG if caller.partition(".")[0] in ("logging", "loguru") else WRITE, path)


def _on_rename(_source: object, target: Any, *_: object) -> None:
    _note_file(WRITE, target)


def _on_sqlite_connect(database: Any) -> None:
    path, options = os.fsdecode(database), ""
    if path.startswith("file:"):
        path, _, options = path[len("file:") :].partition("?")
    _note_file(READ if "mode=ro" in options else WRITE, path)


def _on_connect(sock: Any, address: Any) -> None:
    host, port = address[:2]
    target = f"{'127.0.0.1' if host == 'localhost' else host}:{port}"
    if target in _watched_addresses and sock.type == sys.modules["_socket"].SOCK_STREAM:
        _record(CONNECT, target)


def _note_file(kind: str, path: Any) -> None:
    name = os.fsdecode(path)
    if name.endswith(_CODE_SUFFIXES) or len(_files) >= _FILES_MAX:
        return
    use = (kind, os.path.abspath(name))
    if use not in _files:
        _files.add(use)
        _record(*use)


def _describe(error: BaseException) -> str:
    try:
        return f"{type(error).__name__}: {error}".rstrip(": ")
    except Exception:  # noqa: BLE001 - its `__str__` is the user's code
        return type(error).__name__


def _watch_threads() -> None:
    """Wrap the current `threading.excepthook`, which may be the application's own."""
    previous = threading.excepthook
    if getattr(previous, "__module__", None) == __name__:
        return

    def excepthook(death: Any) -> None:
        if isinstance(death.exc_value, Exception):
            _record(DIED, f"thread {getattr(death.thread, 'name', '')}", _describe(death.exc_value))
        previous(death)

    threading.excepthook = excepthook


def _on_socket(*_: object) -> None:
    """Renew the hooks. Every event loop creates a socket pair before it runs a task."""
    _watch_threads()
    for module, name in (("asyncio", "BaseEventLoop"), ("uvloop", "Loop")):
        loop_class = getattr(sys.modules.get(module), name, None)
        if loop_class is not None and loop_class not in _watched_loops:
            _watched_loops.add(loop_class)
            _watch_tasks(loop_class)


def _watch_tasks(loop_class: Any) -> None:
    import functools  # noqa: PLC0415 - asyncio has imported it by now

    create, handle = loop_class.create_task, loop_class.call_exception_handler

    @functools.wraps(create)
    def create_task(*arguments: object, **keywords: object) -> object:
        task = create(*arguments, **keywords)
        task.add_done_callback(_on_task_done)
        return task

    def call_exception_handler(loop: object, context: dict[str, Any]) -> None:
        if str(context.get("message")).endswith("Task exception was never retrieved"):
            _record(DIED, *_describe_task(context["future"]))
        handle(loop, context)

    loop_class.create_task, loop_class.call_exception_handler = create_task, call_exception_handler


def _has_unseen_error(task: Any) -> bool:
    """`task.exception()` would itself count as seeing it, and so silence asyncio's own message."""
    return getattr(task, "_log_traceback", False) and isinstance(getattr(task, "_exception", None), Exception)


def _describe_task(task: Any) -> tuple[str, str]:
    function = getattr(task.get_coro(), "__name__", "?")
    return f"task {task.get_name()} ({function})", _describe(task._exception)  # noqa: SLF001


def _on_task_done(task: Any) -> None:
    if _has_unseen_error(task):
        import weakref  # noqa: PLC0415 - asyncio has imported it by now

        task.get_loop().call_later(_FIRST_LOOK_S, _follow_task, weakref.ref(task), None)


def _follow_task(reference: Callable[[], Any], recorded: tuple[str, str] | None) -> None:
    """Keep a task on record for as long as it exists and nothing has looked at its error."""
    task = reference()
    if _has_unseen_error(task):
        if recorded is None:
            recorded = _describe_task(task)
            _record(DIED, *recorded)
        task.get_loop().call_later(_NEXT_LOOK_S, _follow_task, reference, recorded)
    elif recorded:
        _record(RETRACTED, *recorded)


_HANDLERS: dict[str, Callable[..., None]] = {
    "open": _on_open,
    "os.rename": _on_rename,
    "socket.connect": _on_connect,
    "sqlite3.connect": _on_sqlite_connect,
    "socket.__new__": _on_socket,
}
