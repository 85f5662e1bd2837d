"""Turns the stack of a request into a call site, with a key that survives edits to unrelated lines."""

import hashlib
import linecache
import re
import sysconfig
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from itertools import takewhile
from pathlib import Path

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, Command, WireProtocol
from cutheal.harness.sweep.interception.records import Stack
from cutheal.harness.sweep.results import CallSite, Fault, Frame, Server

SITE_DEPTH = 2
"""The number of project frames in a call site. With one, all callers of a shared helper would be one site."""

HTTP_SITE_DEPTH = 4
"""A site has no URL path, so it needs the frames above an API client's helpers to tell operations apart."""

SITE_KEY_LENGTH = 9

_FAULT_CODES = {
    SweepFault.LOSE_REQUEST: "1",
    SweepFault.LOSE_REPLY: "2",
    SweepFault.HALF_OPEN: "3",
    SweepFault.LATE_REPLY: "4",
    SweepFault.DEAD_CONNECTION: "5",
    SweepFault.REFUSE: "6",
    SweepFault.REFUSE_ONCE: "7",
    SweepFault.RESPOND_503: "8",
    SweepFault.RESPOND_429: "9",
}
"""The last digit of a fault ID. Users store these IDs, so the digits never change."""

_OWN_DIRECTORIES = (
    Path(__file__).resolve().parents[1],
    Path(__file__).resolve().parents[3] / "fixtures" / "sweep",
)
_FACTORY_PATH = re.compile(r"(factory|model_bakery|polyfactory|mixer)/")
_TASK_CREATION = re.compile(r"\b(create_task|ensure_future|start_soon)\(")
_CONNECTION_SETUP = re.compile(
    r"sqlalchemy/.*::.*(first_connect|on_connect)$|asyncpg/.*::.*_introspect_types?$"
)
_TEST_PATH = re.compile(r"(^|/)(tests?/|test_[^/]*$|[^/]*_test\.py$|tests\.py$|conftest\.py$)")
_INSTALLED_PATH = re.compile(r".*/(?:site|dist)-packages/(.*)")
_HTTP_PATH = re.compile(r" [^?+]+")
DATA_LAYERS = (
    "django/db/",
    "django/utils/",
    "asgiref/",
    "sqlalchemy/",
    "psycopg/",
    "urllib3/",
    "requests/",
    "httpcore/",
    "httpx/",
)
_VIEW_LIBRARIES = (
    "django/views/",
    "django/contrib/admin/",
    "django/contrib/auth/decorators.py",
    "django/contrib/auth/views.py",
    "django/utils/decorators.py",
    "rest_framework/decorators.py",
    "rest_framework/viewsets.py",
)
"""A test that calls a function in one of these calls a view, which may have no code of the project."""
DJANGO_LAYER = "convert_exception_to_response.<locals>.inner"
"""Django puts this function around the view and around each middleware. No exception gets past it."""
_LAYER_BOUNDARIES = (
    DJANGO_LAYER,
    "Flask.full_dispatch_request",
    "ApplicationHooks._wrap_wsgi.<locals>.application",
    "ApplicationHooks._wrap_asgi.<locals>.application",
    "FrameworkHooks._run_view",
)
_QUERY_WRAPPERS = "CursorWrapper._execute_with_wrappers"
"""Below this function of Django, the project's code is an `execute_wrapper`, which sees every query."""
_DEFINITION = re.compile(r"\s*(async\s+)?def\s")


class Owner(Enum):
    """Whose code a file is."""

    PROJECT = auto()
    TESTS = auto()
    LIBRARY = auto()
    STANDARD_LIBRARY = auto()
    """No report names these frames. The sweep's own hooks count as such too."""


@dataclass(frozen=True, slots=True)
class Location:
    """A frame of a stack.

    Attributes:
        frame: The frame as reports show it.
        owner: Whose code it is.
        identity: Its file, function and source text, which stay the same when other lines move.
        filename: Where its source can be read.

    """

    frame: Frame
    owner: Owner
    identity: str
    filename: str


def stable_key(*parts: object, length: int = 12) -> str:
    """Return a short hexadecimal hash that is the same in every process."""
    return hashlib.sha256("\0".join(map(str, parts)).encode(errors="replace")).hexdigest()[:length]


def server_of(protocol: WireProtocol, address: str) -> Server:
    """Return a server as reports show it. The proxy knows a database only by its address."""
    if protocol in SQL_PROTOCOLS:
        address = address.replace("localhost:", "127.0.0.1:")
    return Server("a server" if protocol is WireProtocol.UNKNOWN else protocol.value, address)


def fault_at(key: str, kind: SweepFault) -> Fault:
    """Return the fault of this kind at a call site. Its ID is all that is needed to repeat it."""
    return Fault(key + _FAULT_CODES[kind], kind)


def parse_fault_id(text: str) -> tuple[str, SweepFault]:
    """Return the site key and the kind of a fault.

    Raises:
        ValueError: The string is not a fault ID.

    """
    kinds = {code: kind for kind, code in _FAULT_CODES.items()}
    if not re.fullmatch(f"[0-9a-f]{{{SITE_KEY_LENGTH}}}[{''.join(kinds)}]", text):
        raise ValueError(f"expected a fault ID from a sweep's report, such as 3f9a1c07b2, got {text!r}")
    return text[:-1], kinds[text[-1]]


class Project:
    """Tells the project's code from its tests and its libraries."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._test_files: set[Path] = set()
        self._locations: dict[tuple[str, int, str], Location] = {}
        self._stacks: dict[int, tuple[Stack, tuple[Location, ...]]] = {}
        self._files: dict[str, tuple[str, Owner]] = {}
        self._standard_library = Path(sysconfig.get_path("stdlib")).resolve()

    def add_test_files(self, paths: Iterable[str]) -> None:
        """Count the collected files as tests, whatever their names are."""
        self._test_files |= {Path(path).resolve() for path in set(paths)}

    def locate(self, filename: str, line: int, function: str) -> Location:
        """Return the location of a frame."""
        key = (filename, line, function)
        if key not in self._locations:
            path, owner = self._file(filename)
            frame = Frame(path, line, function, in_project=owner in (Owner.PROJECT, Owner.TESTS))
            identity = f"{path}::{function}::{_source_identity(filename, line)}"
            self._locations[key] = Location(frame, owner, identity, filename)
        return self._locations[key]

    def locate_stack(self, stack: Stack) -> tuple[Location, ...]:
        """Return the locations of a stack. The same object gives the same object, since loops repeat it."""
        if id(stack) not in self._stacks:
            self._stacks.setdefault(id(stack), (stack, tuple(self.locate(*frame) for frame in stack)))
        return self._stacks[id(stack)][1]

    def owner_of(self, filename: str) -> Owner:
        """Return whose code a file is."""
        return self._file(filename)[1]

    def _file(self, filename: str) -> tuple[str, Owner]:
        if filename not in self._files:
            self._files[filename] = self._classify(filename)
        return self._files[filename]

    def _classify(self, filename: str) -> tuple[str, Owner]:
        path, root = Path(filename).resolve(), self.root.resolve()
        if filename.startswith("<") or any(map(path.is_relative_to, _OWN_DIRECTORIES)):
            return path.name, Owner.STANDARD_LIBRARY
        if installed := _INSTALLED_PATH.match(filename):
            # tox and `pip install .` run a copy of the project.
            originals = [root / installed[1], root / "src" / installed[1]]
            original = next((original for original in originals if original.is_file()), None)
            if original is None:
                return installed[1], Owner.LIBRARY
            path = original
        elif path.is_relative_to(self._standard_library):
            return path.relative_to(self._standard_library).as_posix(), Owner.STANDARD_LIBRARY
        if not path.is_relative_to(root):
            return _import_path(path), Owner.LIBRARY
        relative = path.relative_to(root).as_posix()
        if path.parent.name == "bin" and path.suffix != ".py":  # a script of a virtual environment
            return relative, Owner.LIBRARY
        is_test = path in self._test_files or _TEST_PATH.search(relative)
        return relative, Owner.TESTS if is_test else Owner.PROJECT


def _import_path(path: Path) -> str:
    """Return a module's path from its top-level package, which is the same on every machine."""
    top = next((parent for parent in path.parents if not (parent / "__init__.py").exists()), path.parent)
    return path.relative_to(top).as_posix()


def _source_identity(filename: str, line: int) -> str:
    """Return the text of a line, and how many equal lines precede it in its function."""
    lines = linecache.getlines(filename)
    if not 0 < line <= len(lines):
        return ""
    text = lines[line - 1].strip()
    equal_lines = 0
    for earlier in reversed(lines[: line - 1]):
        if _DEFINITION.match(earlier):
            break
        equal_lines += earlier.strip() == text
    return f"{text}::{equal_lines}"


def project_callers(stack: Sequence[Location]) -> list[Location]:
    """Return the project's frames that the test has called, innermost first."""
    callers = []
    for location in stack:
        if location.owner is Owner.TESTS:
            break
        if location.owner is Owner.PROJECT:
            callers.append(location)
    return callers


def callers_that_see_error(stack: Sequence[Location]) -> list[Location]:
    """Return those of the project's callers that the error of a request can reach."""
    return project_callers(list(takewhile(lambda location: location.frame.function != DJANGO_LAYER, stack)))


def own_layer(stack: Sequence[Location]) -> list[Location]:
    """Return the frames of the view or the middleware that has sent a request. Others only passed it on."""
    frames = without_query_wrappers(stack)
    return list(takewhile(lambda location: location.frame.function not in _LAYER_BOUNDARIES, frames))


def without_query_wrappers(stack: Sequence[Location]) -> list[Location]:
    """Leave out the project's functions that Django calls for each query, and that only pass it on."""
    functions = [location.frame.function for location in stack]
    wrapped = functions.index(_QUERY_WRAPPERS) if _QUERY_WRAPPERS in functions else 0
    return [*(item for item in stack[:wrapped] if item.owner is not Owner.PROJECT), *stack[wrapped:]]


def position_of_call(stack: Sequence[Location]) -> int | None:
    """Return the frame whose result the test gets: a view of a library, or the project's outermost."""
    outermost = None
    for position, location in enumerate(stack):
        if location.owner is Owner.TESTS:
            return position - 1 if position and _is_library_view(stack[position - 1]) else outermost
        outermost = position if location.owner is Owner.PROJECT else outermost
    return outermost


def _is_library_view(location: Location) -> bool:
    return location.owner is Owner.LIBRARY and location.frame.path.startswith(_VIEW_LIBRARIES)


def is_called_by_test(stack: Sequence[Location]) -> bool:
    """Return whether a stack has a frame of the tests."""
    return any(location.owner is Owner.TESTS for location in stack)


def statement_of_test(stack: Sequence[Location]) -> tuple[Location, ...]:
    """Return the frames of the tests. They are equal for the requests of one direct call."""
    return tuple(location for location in stack if location.owner is Owner.TESTS)


def is_background_stack(stack: Sequence[Location]) -> bool:
    """Return whether a stack is that of a thread or a task which the project has started.

    The stack of a task goes on with the frames that have created it.
    """
    callers = project_callers(stack)
    has_own_task = any(_TASK_CREATION.search(caller.identity) for caller in callers)
    return has_own_task or (bool(callers) and not is_called_by_test(stack))


def is_sent_by_test(stack: Sequence[Location]) -> bool:
    """Return whether the test itself used the client, so that no code of the project could see a fault."""
    return position_of_call(stack) is None and is_called_by_test(stack)


def is_preparation(stack: Sequence[Location], commands: Sequence[Command], *, is_in_body: bool) -> bool:
    """Return whether a driver or a test's factory sent a request, to prepare for one that matters."""
    if commands and all(command.verb in ("PREPARE", "DEALLOCATE", "SYNC") for command in commands):
        return True
    libraries = [location.frame for location in stack if location.owner is Owner.LIBRARY]
    return any(
        _CONNECTION_SETUP.match(f"{frame.path}::{frame.function}")
        or (is_in_body and _FACTORY_PATH.match(frame.path))
        for frame in libraries
    )


def client_library(stack: Sequence[Location]) -> str:
    """Return the top-level package that sent a request, such as `redis`, or the project's own file."""
    sender = next((location for location in stack if location.owner is not Owner.STANDARD_LIBRARY), None)
    if sender is None:
        return "unknown"
    return sender.frame.path.partition("/")[0] if sender.owner is Owner.LIBRARY else sender.frame.path


def statement_of(protocol: str, label: str) -> str:
    """Return a label without an HTTP path, which often has a name that differs from test to test."""
    return _HTTP_PATH.sub("", label) if protocol == WireProtocol.HTTP else label


def call_site(server: Server, label: str, stack: Sequence[Location]) -> CallSite:
    """Return the site of a request. Without a frame of the project, it is in the framework that sent it."""
    depth = HTTP_SITE_DEPTH if server.protocol == WireProtocol.HTTP else SITE_DEPTH
    callers = project_callers(stack)[:depth]
    place = [caller.identity for caller in callers]
    if not callers and (caller := _caller_of_client(stack)):
        # The text of a library's line changes with its version.
        callers, place = [caller], [caller.frame.path, caller.frame.function]
    statement = statement_of(server.protocol, label) if callers else label
    key = stable_key(server.protocol, statement, *place, length=SITE_KEY_LENGTH)
    layer = own_layer(stack)
    shown = project_callers(layer)[:depth] or list(filter(None, [_caller_of_client(layer)])) or callers
    return CallSite(key, server, label, tuple(caller.frame for caller in shown))


def _caller_of_client(stack: Sequence[Location]) -> Location | None:
    """Django is both a client and the framework that calls it."""
    client = client_library(stack)
    skipped = DATA_LAYERS if client == "django" else (f"{client}/", *DATA_LAYERS)
    libraries = (location for location in stack if location.owner is Owner.LIBRARY)
    return next((location for location in libraries if not location.frame.path.startswith(skipped)), None)
