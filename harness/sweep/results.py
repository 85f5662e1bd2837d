"""The result of a sweep, as data. Every output format is rendered from these structs.

They hold no request bodies or passwords, unless the user has asked for bodies.
"""

from enum import StrEnum

import msgspec

from cutheal.harness.faults.sweep_faults import SweepFault


class FindingKind(StrEnum):
    """The kinds of bugs that a sweep reports, most serious first."""

    LOST_WRITE = "lost_write"
    """An endpoint or a call reported success, and did less than it does without the fault."""
    UNSAFE_RETRY = "unsafe_retry"
    DUPLICATE_WRITE = "duplicate_write"
    ALTERED_RETRY = "altered_retry"
    """A retry sent less than the request that it repeats."""
    ERROR_AS_SUCCESS = "error_as_success"
    """A call returned the body of an error response as its result."""
    FAILS_OPEN = "fails_open"
    """An endpoint accepted a request that it refuses without the fault."""
    PARTIAL_WRITE = "partial_write"
    WRONG_STATUS = "wrong_status"
    """A server's failure was answered with a 4xx status."""
    MISDELIVERED_REPLY = "misdelivered_reply"
    """A late reply reached the wrong caller. Only a deep sweep looks for this."""
    NO_RECOVERY = "no_recovery"
    """After the fault, the client keeps failing, a thread or a task is gone, or a lock is still held."""
    RETRY_STORM = "retry_storm"
    """The client tried to connect again and again during an outage, without a pause."""
    EARLY_RETRY = "early_retry"
    """The client repeated a request sooner than `Retry-After` allowed."""

    @property
    def heading(self) -> str:
        """The kind in prose, such as `unsafe retry`."""
        return self.value.replace("_", " ")


EFFECT_CHECKS = (FindingKind.LOST_WRITE, FindingKind.DUPLICATE_WRITE, FindingKind.PARTIAL_WRITE)
STATUS_CHECKS = (FindingKind.FAILS_OPEN, FindingKind.WRONG_STATUS)


class AdviceKind(StrEnum):
    """Weaknesses of a client's configuration. They never change the exit code."""

    NO_TIMEOUT = "no_timeout"
    DEAD_CONNECTIONS = "dead_connections"


class SiteStatus(StrEnum):
    """How far the sweep got with a call site."""

    TRIED = "tried"
    NOT_REACHED = "not_reached"
    """The reference run reached it, but one of its faults never fired."""
    OUT_OF_TIME = "out_of_time"
    """The time budget ran out, or the sweep was interrupted."""
    NOT_REPEATABLE = "not_repeatable"
    """The tests that reach it do not pass reliably without a fault."""


WHY_NOT_TRIED = {
    SiteStatus.NOT_REACHED: "not reached again after the reference run",
    SiteStatus.OUT_OF_TIME: "the time ran out",
    SiteStatus.NOT_REPEATABLE: "no test that passes reliably without a fault",
}


UNSTABLE_ID = "has a different ID in each process"


class WriteStatus(StrEnum):
    """Whether the sweep would have noticed if a write had gone missing."""

    CHECKED = "checked"
    EXEMPT = "exempt"
    UNCHECKED = "unchecked"


class SecondAttempt(StrEnum):
    """What happens if an operation is repeated without a fault after its partial write, worst first."""

    FAILS = "fails"
    """It is refused, or does not complete the work."""
    NOT_MADE = "not_made"
    LEAVES_DUPLICATES = "leaves_duplicates"
    COMPLETES = "completes"


class RequestOutcome(StrEnum):
    """What became of one request."""

    DELIVERED = "delivered"
    REQUEST_LOST = "request_lost"
    REPLY_LOST = "reply_lost"
    REPLY_WITHHELD = "reply_withheld"
    REPLY_LATE = "reply_late"
    REFUSED = "refused"
    ERROR_RESPONSE = "error_response"


class Frame(msgspec.Struct, frozen=True):
    """A line of Python code.

    Attributes:
        path: Relative to pytest's root directory if `in_project`, and otherwise to the import path.
        line: The line number, from 1.
        function: The qualified name, such as `Stock.reserve`.
        in_project: Whether the file belongs to the project, and not to a library.

    """

    path: str
    line: int
    function: str
    in_project: bool = True

    def __str__(self) -> str:
        return f"{self.path}:{self.line} in {self.function}"


class Server(msgspec.Struct, frozen=True, order=True):
    """A server that the tests talk to.

    Attributes:
        protocol: Its name in prose, such as `Redis`.
        address: `HOST:PORT`, or the path of a Unix socket. For SQLite, it is the alias of the database.

    """

    protocol: str
    address: str

    def __str__(self) -> str:
        return self.protocol if self.protocol == "SQLite" else f"{self.protocol} at {self.address}"


class CallSite(msgspec.Struct, frozen=True):
    """A place in the project that sends one kind of request.

    Attributes:
        key: Identifies the site. It contains no line number or port, so it survives unrelated edits.
        server: Where the request went in the reference run.
        label: The request in a few words, such as `EXEC`.
        frames: The innermost frames of the project, innermost first. If the project has none, this is the
            frame of the framework that called the client. Empty if the sender is not Python.
        endpoint: The web request that was being served, such as `POST /orders`, if any.

    """

    key: str
    server: Server
    label: str
    frames: tuple[Frame, ...]
    endpoint: str | None = None

    def __str__(self) -> str:
        return f"{self.frames[0] if self.frames else self.endpoint or 'unknown caller'} ({self.label})"


class SiteResult(msgspec.Struct, frozen=True):
    """What the sweep did with a call site.

    Attributes:
        site: The call site.
        status: Whether it was tried, or why not.
        test: The node ID of the test that was chosen for it.
        requests: How many requests it sent in the reference run.
        faults: The faults that were injected at it.
        untried_tests: How many other tests could have shown more at it, if there had been time.

    """

    site: CallSite
    status: SiteStatus
    test: str
    requests: int
    faults: tuple[SweepFault, ...] = ()
    untried_tests: int = 0


class WriteResult(msgspec.Struct, frozen=True):
    """What became of the writes of one call site.

    Attributes:
        site: The call site.
        operation: As in `OperationResult`.
        status: Whether they were checked.
        reason: Why they are exempt or unchecked.
        remedy: What to change, if they are unchecked and that could hide a bug.

    """

    site: CallSite
    operation: str
    status: WriteStatus
    reason: str | None = None
    remedy: str | None = None


class RequestRecord(msgspec.Struct, frozen=True):
    """One of the requests around a fault.

    Attributes:
        offset_ms: The time since the faulted request, which is negative before it.
        connection: The connection's number within the run, from 1.
        server: Where it went.
        label: The request in a few words.
        frame: The innermost frame of the project, if it is known.
        outcome: What became of it. Anything but `DELIVERED` marks the faulted request.
        is_repeat: Whether it repeats the faulted request.
        body: The start of the request, only with `--cutheal-sweep-bodies`.

    """

    offset_ms: float
    connection: int
    server: Server
    label: str
    frame: Frame | None
    outcome: RequestOutcome = RequestOutcome.DELIVERED
    is_repeat: bool = False
    body: str | None = None


class Fault(msgspec.Struct, frozen=True):
    """One fault at one call site. `id` is the value for `--cutheal-fault`."""

    id: str
    kind: SweepFault


class SweepFinding(msgspec.Struct, frozen=True):
    """A bug in one endpoint or at one call site, which appeared again beside a fault-free control run.

    Attributes:
        key: Identifies the finding in the file of accepted findings. It survives unrelated edits.
        kind: The kind of bug.
        site: Where the fault was injected.
        fault: The fault that shows the bug.
        test: The node ID of the test that shows it.
        explanation: What happened, as lines that are ready to print.
        reproduce: The shell command that repeats the run.
        mark: The decorator that pins the fault on a test.
        failure: The type and location of the exception that failed the test, if it failed.
        requests: The requests around the fault, in order.
        cause: The frame that has to change, if it is known.
        earlier_keys: The keys under which an earlier release may have reported the same bug.
        missing_write: For a lost or partial write, the label of the first write that did not take effect.
        exemption: The entries of `cutheal_sweep_exempt` that exempt that write.
        second_attempt: For a partial write, what repeating the operation does.

    """

    key: str
    kind: FindingKind
    site: CallSite
    fault: Fault
    test: str
    explanation: tuple[str, ...]
    reproduce: str
    mark: str
    failure: str | None = None
    requests: tuple[RequestRecord, ...] = ()
    cause: Frame | None = None
    earlier_keys: tuple[str, ...] = ()
    missing_write: str | None = None
    exemption: str | None = None
    second_attempt: SecondAttempt | None = None


class FindingGroup(msgspec.Struct, frozen=True):
    """Findings that call for one decision: they lack one write or transaction, or one line causes them.

    Attributes:
        key: Identifies the cause. It survives unrelated edits.
        kind: The most serious kind among the findings.
        cause: The frame that has to change, which may be in a library, or else the call site.
        findings: At least one, with the best example first.
        summary: The cause in words, if it is not in one function.

    """

    key: str
    kind: FindingKind
    cause: Frame | None
    findings: tuple[SweepFinding, ...]
    summary: str | None = None


class Advice(msgspec.Struct, frozen=True):
    """A weakness of one client, which is reported once. `message` is ready to print after `advice: `."""

    key: str
    kind: AdviceKind
    message: str
    site: CallSite
    fault: Fault
    test: str
    reproduce: str
    requests: tuple[RequestRecord, ...] = ()


class ServerTraffic(msgspec.Struct, frozen=True):
    """What the tests sent to one server in the reference run, and whether it may get faults.

    Attributes:
        bypass_reason: Why it gets none.
        is_gap: Whether it gets none although the project may keep data there.

    """

    server: Server
    requests: int
    call_sites: int
    is_faulted: bool = True
    bypass_reason: str | None = None
    is_gap: bool = False


class ExcludedTest(msgspec.Struct, frozen=True):
    """A test that got no faults.

    Attributes:
        reason: Completes "The test ...", as in `fails without a fault`.
        failure: The type and the location of the exception that failed it.
        message: The message of that exception. It may contain secrets, so only the terminal shows it.
        is_unexpected: False for a test that uses cutheal's fixtures, or needs the fault of its mark.

    """

    test: str
    reason: str
    failure: str | None = None
    message: str = ""
    is_unexpected: bool = True


class BlindSpot(msgspec.Struct, frozen=True, order=True):
    """Checks that could not look at an operation, and why.

    Attributes:
        name: Identifies the reason in keys.
        remedy: What to change, or None if the tests' own setup rules the checks out.

    """

    checks: tuple[FindingKind, ...]
    reason: str
    name: str = ""
    remedy: str | None = None


class OperationResult(msgspec.Struct, frozen=True):
    """How well one operation was checked.

    Attributes:
        name: An endpoint, or the node ID of a test whose body calls the project directly.
        untried_sites: How many of its call sites got no fault, or not in every test that may show more.
        blind_spots: The checks that could not look at the others.
        unchecked_writes: How many of its writes are neither checked nor exempt.

    """

    name: str
    untried_sites: int = 0
    blind_spots: tuple[BlindSpot, ...] = ()
    unchecked_writes: int = 0

    @property
    def is_complete(self) -> bool:
        """Whether it got every check at every call site."""
        return not (self.untried_sites or self.blind_spots or self.unchecked_writes)


class SweepResult(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a sweep found, and what it did not try.

    Attributes:
        root: pytest's root directory, to which paths and node IDs are relative.
        is_deep: Whether `--cutheal-sweep-deep` was given.
        is_interrupted: Whether Ctrl-C ended the sweep early.
        tests: How many tests ran in the reference run.
        usable_tests: How many of them passed.
        passed_tests: The node IDs of those that could be used. No report has them.
        excluded_tests: The tests that could not be used. Skipped tests are not listed.
        servers: The traffic of the reference run, busiest server first.
        sites: Every call site, whether or not it was tried.
        operations: Every operation that has a call site.
        writes: Every call site that sends a write.
        groups: The confirmed findings by cause, most serious first.
        notes: Likewise, what does no lasting harm or may be no bug.
        lacks_transactions: Whether there are several partial writes, and no view has one transaction.
        missing_hooks: What the installed libraries lack, so that a sweep cannot see all that they do.
        advice: At most one of each kind for each client.
        unconfirmed: Suspected findings that did not appear again. They are not counted as findings.
        untried_clients: The clients whose timeouts and pools were not tried, because the time ran out.
        fault_runs: How many runs had a fault, confirmations included.
        control_runs: How many fault-free runs followed the reference run.
        reference_real_s: The wall-clock duration of the reference run.
        duration_real_s: The wall-clock duration of the whole sweep.

    """

    root: str
    is_deep: bool = False
    is_interrupted: bool = False
    tests: int = 0
    usable_tests: int = 0
    passed_tests: frozenset[str] = frozenset()
    excluded_tests: tuple[ExcludedTest, ...] = ()
    servers: tuple[ServerTraffic, ...] = ()
    sites: tuple[SiteResult, ...] = ()
    operations: tuple[OperationResult, ...] = ()
    writes: tuple[WriteResult, ...] = ()
    groups: tuple[FindingGroup, ...] = ()
    notes: tuple[FindingGroup, ...] = ()
    lacks_transactions: bool = False
    missing_hooks: tuple[str, ...] = ()
    advice: tuple[Advice, ...] = ()
    unconfirmed: tuple[SweepFinding, ...] = ()
    untried_clients: tuple[str, ...] = ()
    fault_runs: int = 0
    control_runs: int = 0
    reference_real_s: float = 0.0
    duration_real_s: float = 0.0

    @property
    def findings(self) -> list[SweepFinding]:
        """The findings of all groups."""
        return [finding for group in self.groups for finding in group.findings]

    @property
    def noted_findings(self) -> list[SweepFinding]:
        """The members of all groups of notes."""
        return [finding for group in self.notes for finding in group.findings]

    @property
    def is_complete(self) -> bool:
        """Whether every test could be used, every call site was tried, and every check could look."""
        has_gaps = self.is_interrupted or self.excluded_tests or self.unconfirmed or self.untried_clients
        has_untried_sites = len(self.sites_with(SiteStatus.TRIED)) < max(len(self.sites), 1)
        return not (has_gaps or has_untried_sites or self.missing_hooks) and all(
            operation.is_complete for operation in self.operations
        )

    def sites_with(self, status: SiteStatus) -> list[SiteResult]:
        """Return the call sites that have this status."""
        return [site for site in self.sites if site.status is status]
