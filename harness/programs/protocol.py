"""The interface between cutheal and a system under test.

A program declares what it can do as a set of `Capability` values. cutheal never guesses: a call that needs a
missing capability raises `Unsupported`.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from enum import StrEnum
from typing import Any, Protocol, TypeGuard

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.outcomes.errors import CuthealError

PROBE_PATH = "/cutheal/probe"
"""The path at which nodes record probes (`POST ?id=A`) and report when they arrived (`GET ?id=A,B`)."""

Probing = str | Callable[[tuple[str, int]], object] | None
"""How a node is probed: over HTTP at this path, with the user's function of an address, or not at all."""

FILE_MODE_MAX = 0o777

EXPECTED_PROGRAM = "expected a program, such as ExternalProgram(Wsgi(make_app))"


class ProgramError(CuthealError):
    """The description of a program is invalid. The message says which part, and what was expected.

    Example:
        with pytest.raises(ProgramError):
            Command("redis-server --port {port}")  # a string instead of a list of arguments

    """


class BadSpec(CuthealError, ValueError):
    """The arguments of a cluster are invalid. The message names the argument and the values that it accepts.

    Example:
        with pytest.raises(BadSpec):
            cluster_factory(nodes=0)
    """


class Capability(StrEnum):
    """Something that a program can do, or that can be done to it.

    Example:
        # The nemesis will not pause these nodes.
        STORE = ExternalProgram(Wsgi(make_app), lacks=[Capability.PAUSE])

    """

    KILL = "kill"
    PAUSE = "pause"
    RESTART = "restart"
    DIAL_MAP = "dial map"
    """The traffic between its nodes passes through cutheal, so network faults affect it."""
    PROBES = "probes"
    """Its nodes respond to probes, so faults can be verified end to end."""
    CONVERGENCE = "convergence"
    """Its nodes report digests that are equal exactly when their data is."""
    MEMBERS = "members"
    """Its nodes report which members they consider healthy."""
    GROWTH = "growth"
    """Members can join and leave while the cluster runs."""
    SERVICES = "services"
    """It is a service registry, which `cluster.agent()` and `cluster.service_owned_by()` need."""
    RESET = "reset"
    """Its nodes can be returned to their initial state without a restart."""
    CP = "cp"
    """Its clusters accept `cp=True`."""
    PROFILES = "profiles"
    """Its clusters accept `profile=`."""


class Unsupported(CuthealError):
    """The program, the cluster or the machine does not support a call. `capability` names a missing one.

    Example:
        with pytest.raises(Unsupported):
            cluster.wait_members(within_s=20)  # the program has no members=

    """

    def __init__(
        self, message: str, capability: Capability | None = None, *, call: str | None = None
    ) -> None:
        super().__init__(message if call is None else f"{call}: {message}")
        self.reason = message
        """The message without the call that it refers to."""
        self.capability = capability


ALL_CAPABILITIES = frozenset(Capability)

_IF_MISSING = {
    Capability.KILL: "does not allow its nodes to be killed",
    Capability.PAUSE: "does not allow its nodes to be paused",
    Capability.RESTART: "does not allow its nodes to be restarted",
    Capability.DIAL_MAP: "does not connect to its peers through cutheal, so a cut would have no effect; "
    "give it netns=True, or make its nodes connect to {peers} or {links[s2]}",
    Capability.PROBES: "cannot be probed; give it probe=",
    Capability.CONVERGENCE: "does not report its data, so cutheal cannot check whether its nodes agree; give "
    "it data= or digest=, or use wait_until",
    Capability.MEMBERS: "does not report which members its nodes consider healthy; give it members=",
    Capability.GROWTH: "is not known to take in new nodes; give it join= and leave=, or pass grow_to=",
    Capability.SERVICES: "is not a service registry; use node.api to send requests to its nodes",
    Capability.RESET: "cannot be reset while it runs; give it reset=",
    Capability.CP: "has no CP protocol",
    Capability.PROFILES: "has no profiles",
}


@dataclass(frozen=True, slots=True)
class File:
    """A value of `files=` that needs more than a string can say.

    Example:
        Command(["rabbitmq-server"], files={".erlang.cookie": File("secret", mode=0o400)})

    Args:
        text: The contents, which may have placeholders.
        mode: The permissions. By default, the umask applies, and a file that begins with `#!` is executable.
        overwrite: Whether each start writes the file again. Pass False if the server keeps its state in it,
            as Redis Sentinel does in its configuration.

    Raises:
        ProgramError: The text is not a string, or the mode is out of range.

    """

    text: str
    _: KW_ONLY
    mode: int | None = None
    overwrite: bool = True

    def __post_init__(self) -> None:
        text: object = self.text
        if not isinstance(text, str):
            raise ProgramError(f"files: expected a string or File(...), got {text!r}")
        if self.mode is not None and not (type(self.mode) is int and 0 <= self.mode <= FILE_MODE_MAX):
            raise ProgramError(f"mode: expected an octal number such as 0o600, got {self.mode!r}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """Instructions for starting one process, which the `start` method of a `Program` returns.

    Example:
        Start(argv=("redis-server", "--port", str(plan.port)), cwd=plan.data_dir)
    """

    argv: tuple[str, ...]
    """The command to execute, or the arguments for `entry`."""
    entry: str | None = None
    """A function, as "module:function", to call in a forked process instead of executing a command."""
    env: tuple[tuple[str, str], ...] = ()
    cwd: str | None = None
    """The working directory. None means that of pytest."""
    user: str | None = None
    """The user as whom the command runs. None means that of pytest."""
    preload: tuple[str, ...] = ()
    """Modules that `entry` needs. They are imported once, before the fork."""
    files: tuple[tuple[str, str | File], ...] = ()
    """The names and contents of files to create in the node's data directory."""
    engine: str = ""
    """The path of the `docker` or `podman` executable, if the process supervises a container."""
    inherit_env: bool = True
    """Whether `env` is added to the environment of pytest. Otherwise it takes its place."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogView:
    """One node's position in a consensus log, such as Raft's, and the data that it has applied from it."""

    member: str = ""
    """How the node appears in `members`."""
    members: tuple[str, ...] = ()
    is_leader: bool = False
    term: int = 0
    last_index: int = 0
    applied_index: int = 0
    problem: str | None = None
    """Why the node cannot store entries, such as a full disk."""
    data: Mapping[str, Sequence[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """A snapshot of the state that one node reports.

    Example:
        assert s1.view().digest == s2.view().digest
    """

    ready: bool
    """Whether it can serve requests."""
    sees: tuple[str, ...] | None = None
    """The sorted addresses of the members that it considers healthy, including its own; None if unknown."""
    knows: tuple[str, ...] | None = None
    """The addresses of all members that it knows, healthy or not; None if unknown."""
    digest: str | None = None
    """A string that is equal on two nodes exactly when their data is; None if it has none."""
    pending: int = 0
    """The number of changes that it has yet to replicate."""
    at_work: int = 0
    """The number of incoming requests, and of outgoing calls that carry data, that are in flight."""
    data: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Its entries by key, which are used to show how nodes differ."""
    lines: tuple[str, ...] = ()
    """A description for failure reports."""
    cluster: str = ""
    """The group of nodes with the same program that it belongs to. Only nodes of one group are compared."""
    awaits: tuple[str, ...] = ()
    """The nodes that it is waiting for before it is started."""
    details: Mapping[str, Sequence[str]] | None = field(default=None, repr=False, compare=False)
    """`data` with every field of its entries, if `data` only summarizes them. Not meant for tests."""
    log: LogView | None = field(default=None, repr=False, compare=False)
    """What a consensus log replicates besides `data`. Not meant for tests."""
    values: Mapping[Hashable, Hashable] | None = field(default=None, repr=False, compare=False)
    """The comparable result of `data=`, of which `data` is only the text. Not meant for tests."""
    own_digest: tuple[Hashable] | None = field(default=None, repr=False, compare=False)
    """The comparable result of `digest=`, in a tuple because it may be None. Not meant for tests."""
    pending_for: Mapping[str, int] | None = field(default=None, repr=False, compare=False)
    """`pending` by the address of the recipient. Not meant for tests."""
    status_lines: tuple[str, ...] | None = field(default=None, repr=False, compare=False)
    """`lines` without those that list its data. Not meant for tests."""
    redirected_to: str = field(default="", repr=False, compare=False)
    """The other path to which the client was redirected when it read the data. Not meant for tests."""


def have_equal_data(first: View, second: View) -> bool:
    """Return whether two views show the same data."""
    if first.own_digest and second.own_digest:
        return first.own_digest == second.own_digest
    if first.values is not None and second.values is not None:
        return first.values == second.values
    return first.digest == second.digest


class Rejection(str):
    """The reason why a node has no view, if it is up but rejects the request for its state."""

    __slots__ = ()


NO_VIEW_REASON = "_cutheal_no_view_reason"
"""The attribute with which a program marks an exception as a lack of response, and describes it."""


class Observed(Protocol):
    """The parts of a node that a program may use."""

    @property
    def plan(self) -> NodePlan:
        """The settings with which it was started."""

    @property
    def api(self) -> Any:
        """The client that `Program.connect` returned for it."""

    @property
    def disturbed(self) -> bool:
        """Whether anything has been done to its process since the first start."""

    def has_logged(self, pattern: str) -> bool:
        """Return whether its current process has written a line that matches a regular expression."""


class Program(Protocol):
    """The interface of a system under test, which `ExternalProgram` and `Nodecore` implement.

    Example:
        def five_nodes_of(program: Program) -> dict[str, Any]:
            return {"program": program, "nodes": 5}

    A program may also have these attributes:

    - `default_time_scale = 1.0`: durations in its tests are wall-clock seconds.
    - `netns = True`: its nodes run in namespace mode.
    - `follows_time_scale = True`: its nodes multiply their own timers by the plan's `time_scale`.
    - `logs_timestamps = True`: each log line begins with `monotonic=` and the CLOCK_MONOTONIC time in
      seconds. Reports read the rest as logfmt.
    - `uses_only_links = True`: its nodes never bypass their links, so cutheal does not watch where they
      connect.
    - `resets_quickly = True`: a search resets the cluster between runs, instead of keeping its data.
    - `metrics(node)`: returns text that a failure's bundle stores for the node.
    - `set_draining(node, enabled=)`: makes a node refuse writes. A removal calls it, and waits until the
      node's view has nothing pending for its peers.
    """

    @property
    def name(self) -> str:
        """The name that messages use for it."""

    @property
    def capabilities(self) -> frozenset[Capability]:
        """What it can do."""

    @property
    def has_peer_port(self) -> bool:
        """Whether its nodes serve each other on a separate port, to which the links then lead."""

    @property
    def ready_when(self) -> str:
        """Its readiness condition, worded to follow "waited for s1 "."""

    @property
    def boot_real_s(self) -> float | None:
        """The wall-clock seconds that a node may take to become ready. None means 200 scaled seconds."""

    @property
    def calls_per_pair_s(self) -> float:
        """The calls per scaled second that an idle node makes to each other node; 0 if unknown."""

    @property
    def no_answer(self) -> tuple[type[Exception], ...]:
        """The exceptions that its client raises when a node does not respond, or responds with an error."""

    def start(self, plan: NodePlan) -> Start:
        """Return the process to start for one node.

        Raises:
            ProgramError: The description does not fit the plan.

        """

    def connect(self, plan: NodePlan) -> Any:
        """Return the client for a running node. It becomes `node.api`, and its `close()` is called later."""

    def view(self, node: Observed) -> View:
        """Read the state of a node.

        Raises:
            Exception: One of `no_answer`, or whatever the user's code raised.

        """

    def begin_again(self, node: Observed) -> str:
        """Reset a running node. Return "" when it is done, or the reason why the call must be repeated.

        This is called only if the program has `Capability.RESET`.

        Raises:
            Exception: One of `no_answer` if the reset failed, or whatever the user's code raised.

        """


_REQUIRED_MEMBERS = [name for name in vars(Program) if not name.startswith("_")]


def is_program(candidate: object) -> TypeGuard[Program]:
    """Return whether an object is an instance that implements `Program`."""
    return not isinstance(candidate, type) and all(hasattr(candidate, name) for name in _REQUIRED_MEMBERS)


def describe_non_program(value: object) -> str:
    """Return the message for a value that was given in place of a program."""
    if isinstance(value, type) and hasattr(value, "programs"):
        return f"expected {value.__name__}(), with parentheses, got the class"
    return f"{EXPECTED_PROGRAM}, got {value!r}"


MemberProcedure = Callable[[Any, list[Any]], object]
"""A `join=` or a `leave=`. It takes the node and the other running nodes, and may be a generator function."""


class Capable(Protocol):
    """A program, or all programs of a cluster together."""

    @property
    def name(self) -> str:
        """The name that messages use for it."""

    @property
    def capabilities(self) -> frozenset[Capability]:
        """What it can do."""


def require(program: Capable, capability: Capability, call: str) -> None:
    """Raise Unsupported if a program lacks a capability. `call` is the user's call, for the message."""
    __tracebackhide__ = True
    if capability not in program.capabilities:
        raise Unsupported(f"{program.name} {describe_missing(capability)}", capability, call=call)


def describe_missing(capability: Capability) -> str:
    """Return what it means that a program lacks a capability, worded to follow the program's name."""
    return _IF_MISSING[capability]


def read_or_reason(program: Program, read: Callable[[], View]) -> View | str:
    """Return the view that a function reads, or a one-line reason why the node did not provide it."""
    __tracebackhide__ = True
    try:
        return read()
    except Exception as error:
        reason: str | None = vars(error).get(NO_VIEW_REASON)
        if reason is None and not isinstance(error, program.no_answer):
            raise
        return reason or str(error) or type(error).__name__


def close_api(api: Any) -> None:
    """Close a node's client with `aclose` or `close`, if it has either."""
    # Methods of the class come first, because pymongo's client returns a database for any other attribute.
    names = sorted(("aclose", "close"), key=lambda name: not hasattr(type(api), name))
    candidates = (getattr(api, name, None) for name in names)
    close = next(filter(callable, candidates), None)
    if close is None:
        return
    try:
        resolve_awaitable(close())
    except Exception as error:
        if not is_refusal(error):  # some clients send a last message to their server, which may be dead
            raise


def is_refusal(error: Exception) -> bool:
    """Return whether a client's exception suggests an unavailable server rather than a bug in the test.

    That is the case for I/O errors, and for any exception class that a library defines.
    """
    return isinstance(error, OSError | EOFError) or type(error).__module__ != "builtins"
