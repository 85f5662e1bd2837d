"""The connectivity matrix, which shows what each link was observed to do, and the error for a wrong one.

A link is verified by probes whenever its target can respond, and otherwise by the configuration that the
proxy backend reports. Each reading records which kind of evidence it rests on.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from itertools import zip_longest
from typing import Any, Self

from msgspec import Struct, to_builtins

from cutheal.harness.faults.node_links import Channel
from cutheal.harness.faults.topology import Edge
from cutheal.outcomes.errors import CuthealError

LEGEND = (
    "rows are sources, columns are targets; the letters stand for connect, request, reply: o ok, r refused, "
    "s silent, c closed, x reset, l late, * configured, not probed; a slash separates a new connection "
    "from an existing one; parentheses mean that only the proxy backend reports it"
)


class StepOutcome(StrEnum):
    """The outcome of one step of a round trip."""

    OK = "ok"
    REFUSED = "refused"
    SILENT = "silent"
    CLOSED = "closed"
    RESET = "reset"
    LATE = "late"
    NOT_PROBED = "configured"
    """No probe can observe this step. All that is known is that the backend is configured for it."""


_LETTERS = {
    StepOutcome.OK: "o",
    StepOutcome.REFUSED: "r",
    StepOutcome.SILENT: "s",
    StepOutcome.CLOSED: "c",
    StepOutcome.RESET: "x",
    StepOutcome.LATE: "l",
    StepOutcome.NOT_PROBED: "*",
}


class Evidence(StrEnum):
    """The kind of evidence for a reading, from the strongest to the weakest."""

    PROBE = "probe"
    """The target replies to probes and reports which ones it has received."""
    ANSWER = "answer"
    """The target only replies, so a lost request and a lost reply look the same."""
    CONNECT = "connect"
    """A connection was opened, but nothing was sent."""
    LINK_SERVER = "link server"
    """Only the configuration of the proxy backend was checked."""


class RoundTrip(Struct, frozen=True):
    """The outcomes of the three steps of a round trip over a link."""

    connect: StepOutcome
    request: StepOutcome
    reply: StepOutcome

    def __str__(self) -> str:
        return f"connect {self.connect}, request {self.request}, reply {self.reply}"

    @property
    def code(self) -> str:
        """One letter per step: `ooo` is a working link, `oss` a lost request, and `oos` a lost reply."""
        return "".join(_LETTERS[outcome] for outcome in self.steps)

    @property
    def steps(self) -> tuple[StepOutcome, StepOutcome, StepOutcome]:
        """The outcomes of connect, request and reply, in that order."""
        return self.connect, self.request, self.reply

    def masked_by(self, expected: RoundTrip) -> RoundTrip:
        """Return a copy in which each step is NOT_PROBED if it is so in `expected`."""
        if StepOutcome.NOT_PROBED not in expected.steps:
            return self
        pairs = zip(self.steps, expected.steps, strict=True)
        return RoundTrip(*(wanted if wanted is StepOutcome.NOT_PROBED else seen for seen, wanted in pairs))

    def matches(self, expected: RoundTrip) -> bool:
        """Return whether every step that was observed has the expected outcome."""
        if self == expected:
            return True
        pairs = zip(self.steps, expected.steps, strict=True)
        return all(seen in (wanted, StepOutcome.NOT_PROBED) for seen, wanted in pairs)


DELIVERED = RoundTrip(StepOutcome.OK, StepOutcome.OK, StepOutcome.OK)


class Reading(Struct, frozen=True, kw_only=True):
    """What was observed on one link.

    Example:
        with cluster.isolate("s1"):
            assert cluster.links.matrix().reading("s1", "s2").code == "oss"

    Args:
        new: The outcome of a test request over a new connection, or None if none was sent.
        existing: The same for a connection that was already open.
        configured: The outcome that the proxy is configured for, if the link is cut and nothing was sent.
        evidence: How the link was observed, such as "probe" for a test request.
    """

    new: RoundTrip | None = None
    existing: RoundTrip | None = None
    configured: RoundTrip | None = None
    evidence: Evidence = Evidence.PROBE

    @property
    def code(self) -> str:
        """Three letters for the outcomes of connecting, sending a request, and receiving the reply.

        It has the form `new/existing` if the connections differ. Parentheses enclose what was not probed.
        """
        codes = dict.fromkeys(trip.code for trip in (self.new, self.existing) if trip)
        text = "/".join(codes) or "-"
        if self.configured:
            text += f"({self.configured.code})"
        return f"({text})" if self.evidence is Evidence.LINK_SERVER else text

    def describe_mismatch(self, expected: Reading) -> str | None:
        """Return how this reading differs from the expected one, or None if it does not."""
        on_new = _describe_mismatch(self.new, expected.new)
        on_existing = _describe_mismatch(self.existing, expected.existing)
        if on_new == on_existing:
            return on_new
        parts = []
        if on_new is not None:
            parts.append(f"on a new connection {on_new}")
        if on_existing is not None:
            parts.append(f"on an existing connection {on_existing}")
        return "; ".join(parts)


def _describe_mismatch(seen: RoundTrip | None, expected: RoundTrip | None) -> str | None:
    if seen is None or expected is None or seen.matches(expected):
        return None
    return f"expected {expected}, seen {seen}"


class Cell(Struct, frozen=True):
    """One link of a `Matrix`, and what was observed on it.

    Example:
        cut = [(cell.source, cell.target) for cell in cluster.links.matrix() if cell.reading.code != "ooo"]

    Args:
        source: The name of the endpoint that connects.
        target: The name of the endpoint that it connects to.
        channel: The kind of traffic, such as "peer" or "client". It includes the name of a named port.
        reading: What was observed.
    """

    source: str
    target: str
    channel: str
    reading: Reading


class Matrix(Struct, frozen=True):
    """The readings of all links. As a string, it is one table per channel.

    Example:
        with cluster.isolate("s1"):
            assert cluster.links.matrix().reading("s1", "s2").code == "oss"
    """

    cells: tuple[Cell, ...]

    def __str__(self) -> str:
        return "\n".join(self.lines())

    def __iter__(self) -> Iterator[Cell]:
        return iter(self.cells)

    def reading(self, source: str, target: str, channel: str = Channel.PEER) -> Reading:
        """Return the reading of the link from `source` to `target`.

        Example:
            assert cluster.links.matrix().reading("s1", "s2").code == "ooo"
        """
        for cell in self.cells:
            if (cell.source, cell.target, cell.channel) == (source, target, channel):
                return cell.reading
        raise KeyError(f"no link {channel}-{source}-{target}")

    def as_json(self) -> list[dict[str, object]]:
        """Return one flat object per link, for `--json`."""
        cells: list[dict[str, Any]] = to_builtins(list(self.cells))
        for cell in cells:
            cell.update(cell.pop("reading"))
        return cells

    def lines(self) -> list[str]:
        """Return the lines of one table per channel."""
        codes_by_channel: dict[str, dict[Edge, str]] = {str(channel): {} for channel in Channel}
        for cell in self.cells:
            codes_by_channel.setdefault(cell.channel, {})[cell.source, cell.target] = cell.reading.code
        lines = []
        for channel, codes in codes_by_channel.items():
            if codes:
                sources = list(dict.fromkeys(source for source, _ in codes))
                targets = sorted({target for _, target in codes})
                lines += format_table(channel, codes, sources, targets)
        return lines


def format_table(
    title: str, cells: Mapping[Edge, str], sources: Sequence[str], targets: Sequence[str]
) -> list[str]:
    """Format a table with one row per source and one column per target."""
    rows = [[title, *targets]]
    for source in sources:
        values = [cells.get((source, target), "") for target in targets]
        rows.append([source, *values])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]


class FaultNotApplied(CuthealError):
    """Verification found that a fault or a heal did not have the intended effect.

    Example:
        try:
            cluster.isolate("s1")
        except FaultNotApplied as error:
            print(error.seen)

    Args:
        when: the action that was being verified.
        wrong: one line for each link that is not as intended.
        expected: the matrix that the active faults should produce.
        seen: the matrix that was observed.
    """

    def __init__(self, when: str, wrong: Sequence[str], expected: Matrix, seen: Matrix) -> None:
        super().__init__(when, wrong, expected, seen)
        self.when = when
        self.wrong = tuple(wrong)
        self.expected = expected
        self.seen = seen

    @classmethod
    def because(cls, message: str) -> Self:
        """Return the error for a fault that had no effect, where there is no matrix to show."""
        return cls(message, (), Matrix(()), Matrix(()))

    def __str__(self) -> str:
        if not self.wrong:
            return self.when
        subject = "1 link is" if len(self.wrong) == 1 else f"{len(self.wrong)} links are"
        lines = [f"{self.when}: {subject} not as intended"]
        lines += [f"  {line}" for line in self.wrong]
        expected, seen = self.expected.lines(), self.seen.lines()
        if expected != seen:  # some mismatches, such as a bypass, do not show in the tables
            lines += _two_columns(["expected", *expected], ["seen", *seen])
            lines.append(LEGEND)
        return "\n".join(lines)


def _two_columns(left: Sequence[str], right: Sequence[str]) -> list[str]:
    width = max(map(len, left))
    rows = zip_longest(left, right, fillvalue="")
    return [f"  {first.ljust(width)}    {second}".rstrip() for first, second in rows]
