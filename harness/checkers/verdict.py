"""The results of checkers. As in Jepsen, a verdict has three values: yes, no and unknown."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Protocol

from cutheal.harness.checkers.formatting import explain_first, format_key, format_operation, one_line_summary
from cutheal.harness.checkers.operation import ABSENT, Operation, Value
from cutheal.outcomes.errors import CuthealError
from cutheal.output.excerpt import pluralize, printable

EXAMPLES_MAX = 4
"""A message has so many operations of the first finding that lists elements, for each kind of anomaly."""


class Verdict(StrEnum):
    """Whether a history has the property that was checked.

    Example:
        assert check_linearizable(history.operations, MODELS["map"]).verdict is Verdict.YES
    """

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"


class Inconclusive(CuthealError):
    """A test could not determine whether the system behaved correctly. The message says why.

    Example:
        raise Inconclusive("the final read timed out")
    """


class CheckerResult(Protocol):
    """The result of any checker. Its `str` explains the verdict.

    Example:
        def passed(result: CheckerResult) -> bool:
            return result.verdict is Verdict.YES
    """

    @property
    def verdict(self) -> Verdict:
        """Yes, no or unknown."""


def require(answer: CheckerResult) -> None:
    """Fail the test unless a checker's verdict is yes.

    Example:
        require(check_set(history.operations))

    Raises:
        AssertionError: The verdict is no. The message describes the anomalies.
        Inconclusive: The verdict is unknown.
    """
    __tracebackhide__ = True
    if answer.verdict is Verdict.NO:
        raise AssertionError(str(answer))
    if answer.verdict is Verdict.UNKNOWN:
        raise Inconclusive(str(answer))


class Anomaly(StrEnum):
    """The kind of a `Finding`. The values appear in `cutheal check --json` and never change.

    Example:
        lost = [finding for finding in result.findings if finding.kind is Anomaly.LOST]
    """

    LOST = "lost"
    """Acknowledged writes or elements are missing."""
    SOME_LOST = "some-lost"
    """More elements are missing than indeterminate dequeues explain, but it is unknown which were lost."""
    UNEXPECTED = "unexpected"
    """A value was observed that no operation wrote."""
    FAILED_WRITE_VISIBLE = "failed-write-visible"
    DUPLICATE = "duplicate"
    WRONG_SUM = "wrong-sum"
    NEGATIVE_BALANCE = "negative-balance"
    TWO_HOLDERS = "two-holders"
    STALE_TOKEN = "stale-token"
    RESURRECTED = "resurrected"
    DIVERGED = "diverged"
    """The nodes of a replicated store still differ at the end."""
    STALE_READ = "stale-read"
    UNAVAILABLE = "unavailable"
    NOT_LINEARIZABLE = "not-linearizable"
    INTERNAL = "internal"
    """A read contradicts what its own transaction did before."""
    FUTURE_READ = "future-read"
    INCOMPATIBLE_ORDER = "incompatible-order"
    LOST_UPDATE = "lost-update"
    G0 = "G0"
    G1A = "G1a"
    G1B = "G1b"
    G1C = "G1c"
    G_SINGLE = "G-single"
    G_NONADJACENT = "G-nonadjacent"
    G2_ITEM = "G2-item"
    OTHER = "other"
    """The default, for findings of your own checkers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One anomaly in a history.

    Example:
        for finding in check_set(history.operations).findings:
            print(finding.kind, finding.key, finding.operations[0].value)

    Args:
        key: The affected object.
        what: A short description for people. Code should use `kind`.
        operations: The operations that show the anomaly, or the first few of them.
        is_cycle: Whether the operations form a dependency cycle. `what` then calls them T1, T2 and so on.
        kind: The kind of anomaly.
        count: How many elements are affected, including those that `operations` omits.
        lists_elements: Whether `what` lists the elements, so that the operations are only examples.
    """

    key: Value
    what: str
    operations: tuple[Operation, ...]
    is_cycle: bool = False
    kind: Anomaly = Anomaly.OTHER
    count: int = 1
    lists_elements: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Conclusion:
    """The result of a checker that reports findings. Its `str` explains them.

    Example:
        result = check_counter(history.operations)
        print(result.verdict, result.checked)

    Args:
        verdict: The verdict on the whole history.
        checked: How many operations the verdict rests on.
        findings: The anomalies.
        open: Why the verdict is unknown. Empty if it is not.
        figures: Additional measurements, by name.
    """

    verdict: Verdict
    checked: int
    findings: tuple[Finding, ...] = ()
    open: str = ""
    figures: Mapping[str, float] = field(default_factory=dict)

    def __repr__(self) -> str:
        details = [summarize_finding(finding) for finding in self.findings]
        return one_line_summary(self.verdict, details or [self.open or pluralize(self.checked, "operation")])

    def __str__(self) -> str:
        explained = set[Anomaly]()

        def explain(finding: Finding) -> str:
            if not finding.lists_elements:
                return explain_finding(finding)
            is_first = finding.kind not in explained
            explained.add(finding.kind)
            return explain_finding(finding, EXAMPLES_MAX) if is_first else summarize_finding(finding)

        return "\n".join(explain_first(self.findings, explain)) or repr(self)


def conclude(
    checked: int,
    findings: Sequence[Finding],
    inconclusive: str | None = None,
    figures: Mapping[str, float] | None = None,
) -> Conclusion:
    """Derive the verdict. Without findings it is unknown if there is a reason, or if nothing was checked."""
    if findings:
        verdict, reason = Verdict.NO, ""
    elif inconclusive or not checked:
        verdict, reason = Verdict.UNKNOWN, inconclusive or "there are no operations to check"
    else:
        verdict, reason = Verdict.YES, ""
    return Conclusion(
        verdict=verdict, checked=checked, findings=tuple(findings), open=reason, figures=figures or {}
    )


def summarize_finding(finding: Finding) -> str:
    """Return the key and the description of a finding on one line."""
    description = printable(finding.what)
    return description if finding.key is ABSENT else f"{format_key(finding.key)}: {description}"


def explain_finding(finding: Finding, operations_max: int | None = None) -> str:
    """Return the summary of a finding, and a line for each operation, or for the first few and the last."""
    lines = [f"{summarize_finding(finding)}:"]
    operations = finding.operations
    if operations_max and len(operations) > operations_max:
        operations = (*operations[: operations_max - 1], operations[-1])
    for number, operation in enumerate(operations, start=1):
        name = f"T{number}: " if finding.is_cycle else ""
        lines.append(f"    {name}{format_operation(operation)}")
    return "\n".join(lines)
