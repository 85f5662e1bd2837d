"""Checks for whether a node is ready. They contact the node directly, so faults do not affect them."""

import re
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, Protocol

from cutheal.execution.coroutines import SyncWrapper
from cutheal.harness.http.client import ApiError, HttpClient, Unreachable
from cutheal.harness.machine.sockets.ports import CONNECT_REAL_S, accepts
from cutheal.harness.programs import container_status, protocol
from cutheal.harness.programs.container_status import ContainerReport, ContainerStage
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Observed, ProgramError, View
from cutheal.output.excerpt import excerpt

if TYPE_CHECKING:
    from cutheal.harness.programs.containers import Container

MAX_ERROR_CHARS = 200
"""An error response is shortened, because it may be a whole HTML page."""


def _not_ready(reason: str) -> View:
    return View(ready=False, lines=(f"not ready: {reason}",))


def unmet(check: ReadyCheck) -> View:
    """Return the view of a node that fails a check, if there is no more to say."""
    return _not_ready(f"it still has {check.when}")


class ReadyCheck(Protocol):
    """The base of all readiness checks. A subclass overrides either `holds` or `missing`.

    Example:
        class Migrated(HttpOk):
            def holds(self, node: Any) -> bool:
                return super().holds(node) and node.has_logged("migrated")
    """

    __slots__ = ()

    @property
    def when(self) -> str:
        """The condition, worded to follow "waited for s1 "."""

    def holds(self, node: Observed) -> bool:
        """Return whether the node is ready."""
        return self.missing(node) is None

    def missing(self, node: Observed) -> View | None:
        """Return a view that explains why the node is not ready, or None if it is."""
        return None if self.holds(node) else unmet(self)

    def shown(self, node: Observed) -> str:  # noqa: ARG002 - only containers have more to report
        """Return the evidence that a node is ready, or "" if there is nothing to add to `when`."""
        return ""

    def look(self, node: Observed) -> View | None:
        """Check the node with whichever of `holds` and `missing` the most derived class defines."""
        members = next(vars(cls) for cls in type(self).__mro__ if {"holds", "missing"} & vars(cls).keys())
        return self.missing(node) if "missing" in members else ReadyCheck.missing(self, node)


@dataclass(frozen=True, slots=True)
class TcpOpen(ReadyCheck):
    """A node is ready when it accepts connections on its port, and on its peer port if it has one.

    Example:
        ExternalProgram(Command(["redis-server", "--port", "{port}"]), ready=TcpOpen())

    The check closes the connection without sending anything, which the server has to tolerate.
    """

    when: ClassVar[str] = "to accept connections"

    def missing(self, node: Observed) -> View | None:
        """Try to connect, and return why the node is not ready, or None."""
        if all(accepts(node.plan.host, port) for port in {node.plan.port, node.plan.peer_port}):
            return None
        return unmet(self)


@dataclass(frozen=True, slots=True)
class HttpOk(ReadyCheck):
    """A node is ready when it responds to `GET path` with a 2xx status.

    Example:
        ExternalProgram(Wsgi(make_app), ready=HttpOk("/health"))

    """

    path: str = "/"

    def __post_init__(self) -> None:
        if not self.path.startswith("/"):
            raise ProgramError(f"HttpOk: expected a path that begins with /, got {self.path!r}")

    @property
    def when(self) -> str:
        """The condition, as messages describe it."""
        return f"to respond to GET {self.path} with 2xx"

    def missing(self, node: Observed) -> View | None:
        """Send one request, and return why the node is not ready, or None."""
        with closing(HttpClient(f"http://{node.plan.address}", CONNECT_REAL_S)) as client:
            try:
                client.get(self.path)
            except (ApiError, Unreachable) as error:
                one_line = " ".join(str(error).split())
                return _not_ready(f"it still has {self.when}; {excerpt(one_line, MAX_ERROR_CHARS)}")
        return None


@dataclass(frozen=True, slots=True)
class LogLine(ReadyCheck):
    """A node is ready when a line on its stdout or stderr contains a match for a regular expression.

    Example:
        ExternalProgram(Command(["my-server", "{port}"]), ready=LogLine("listening on .*"))

    """

    pattern: str

    def __post_init__(self) -> None:
        try:
            re.compile(self.pattern)
        except re.error as error:
            raise ProgramError(
                f"LogLine: expected a regular expression, got {self.pattern!r}: {error}"
            ) from None

    @property
    def when(self) -> str:
        """The condition, as messages describe it."""
        return f"to log a line that matches {self.pattern!r}"

    def missing(self, node: Observed) -> View | None:
        """Search the output since the node's latest start, and return why it is not ready, or None."""
        if node.has_logged(self.pattern):
            return None
        return unmet(self)


@dataclass(frozen=True, slots=True)
class PredicateCheck(ReadyCheck):
    """A node is ready when the user's function of `node.api` returns a true value."""

    predicate: SyncWrapper

    @property
    def when(self) -> str:
        """The condition, as messages describe it."""
        return f"to satisfy {self.name}"

    @property
    def name(self) -> str:
        """The name of the function, or the location of a lambda."""
        function = self.predicate.function
        name = getattr(function, "__name__", repr(function))
        code = getattr(function, "__code__", None)
        if name != "<lambda>" or code is None:
            return str(name)
        return f"the lambda in {Path(code.co_filename).name}, line {code.co_firstlineno}"

    def missing(self, node: Observed) -> View | None:
        """Call the predicate once. Its exceptions propagate."""
        __tracebackhide__ = True
        if refused := try_to_connect(node):
            return refused
        result = self.predicate(node.api)
        return None if result else _not_ready(f"{self.name} returned {result!r}")


@dataclass(frozen=True, slots=True)
class ContainerReady(ReadyCheck):
    """A node is ready when the supervisor of its container reports that it is up, or has completed."""

    container: Container

    @property
    def when(self) -> str:
        """The condition. It cannot depend on the image's health check, which may not be pulled yet."""
        if self.container.health:
            return "to pass its health check"
        return "to be healthy or to accept connections"

    def shown(self, node: Observed) -> str:
        """Return the supervisor's evidence."""
        return ContainerReport.read(node.plan.stage_path).why

    def missing(self, node: Observed) -> View | None:
        """Return why the node is not ready, or None. Raises ProgramError if it never will be."""
        report = ContainerReport.read(node.plan.stage_path)
        if report.stage in container_status.UP:
            return None
        if report.stage is ContainerStage.UNHEALTHY_REQUIRED:
            raise ProgramError(f"{node.plan.name} will not become healthy: {report.note}")
        if report.stage is ContainerStage.WAITING:
            return self._waiting_view(node.plan)
        reason = f"it still has {self.when}"
        return _not_ready(f"{reason}; {report.why}" if report.why else reason)

    def _waiting_view(self, plan: NodePlan) -> View:
        from cutheal.harness.programs.containers import awaited_stages  # noqa: PLC0415 - optional part

        pending = {}
        for dependency, condition in self.container.after.items():
            report = ContainerReport.read(plan.stage_path_of(dependency))
            if report.stage in awaited_stages(self.container, dependency):
                continue
            goal = f"{dependency} to be {condition}"
            if report.stage is ContainerStage.UNHEALTHY_REQUIRED:
                raise ProgramError(f"{plan.name} waits for {goal}, but {report.note}")
            pending[dependency] = f"{goal}, but {report.why}" if report.why else goal
        awaited = " and ".join(pending.values()) or "the engine"
        return View(ready=False, lines=(f"not started: it waits for {awaited}",), awaits=tuple(pending))


def try_to_connect(node: Observed) -> View | None:
    """Create `node.api` if necessary. If the server refuses, return why; the next poll tries again."""
    __tracebackhide__ = True
    try:
        node.api  # noqa: B018 - the property calls the program's `connect` on first access
    except Exception as error:
        if not protocol.is_refusal(error):
            raise
        return _not_ready(f"connect= raised {excerpt(repr(error), MAX_ERROR_CHARS)}")
    return None
