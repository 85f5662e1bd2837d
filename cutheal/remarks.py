"""Remarks: the reasons why a test shows less than it seems to, which the summary of a run lists.

Whatever finds such a reason adds it to the cluster's `Remarks`. The pytest plugin takes them from there, and
sends each to the summary with `fixtures.reporting.summary.add_remark`.
"""

from enum import Enum, auto
from typing import NamedTuple


class Display(Enum):
    """How the summary shows the remarks of one kind."""

    EACH = auto()
    """Every remark gets a line, because each may stand for a false pass."""
    FIRST = auto()
    """One line counts the tests, and quotes the first."""
    BELOW_TABLE = auto()
    """They follow the table of their drills or checks, and equal ones are grouped."""


class RemarkKind(Enum):
    """What a remark is about. The manual has a table of these kinds."""

    INEFFECTIVE_FAULT = "cut_in_vain", Display.EACH, "tests that passed with a fault that affected nothing"
    IDLE_FAILOVER = "doubt", Display.EACH, "tests that passed although their failover has tested nothing"
    IDLE_SUCCESSOR = "idle_successor", Display.EACH, "tests whose check has not tested the new leader"
    UNCHECKED = "unchecked", Display.EACH, "tests in which something was not checked"
    RESTARTED = "restarted", Display.EACH, "tests in which a node with restart= has exited"
    DEAD_THREAD = "dead_thread", Display.EACH, "tests in which a thread or task of a node has died"
    SHARED_FILE = "shared_file", Display.EACH, "tests whose nodes share a data file, which no partition cuts"
    CRASH_POINTS = "crash_points", Display.EACH, "tests that tried crash points"

    SERVICE_FAILED = (
        "service_failed",
        Display.FIRST,
        "tests in which a service failed at start (an error with --cutheal-strict)",
    )
    SERVER_EXITED = (
        "server_exited",
        Display.FIRST,
        "tests that passed although a server has exited, which its node may have intended",
    )
    WAITED = "waited_for_slots", Display.FIRST, "tests that waited for slots"
    STALLED = (
        "stalled",
        Display.FIRST,
        "tests that passed although a stall may have caused nodes to be marked down",
    )
    UNUSED_MARK = (
        "idle_mark",
        Display.FIRST,
        "tests whose `cluster` mark has no effect because they do not use the `cluster` fixture",
    )
    NO_PACKET_DROP = "no_packet_drop", Display.FIRST, "tests whose link could not drop packets"
    TRAFFIC_UNCHECKED = (
        "traffic_unchecked",
        Display.FIRST,
        "tests whose cuts were not checked for having met any traffic",
    )
    BYPASS_UNCHECKED = (
        "bypass_unchecked",
        Display.FIRST,
        "tests whose nodes could have bypassed a cut unnoticed",
    )
    NO_NAMESPACES = (
        "no_namespaces",
        Display.FIRST,
        "tests that started their system in proxy mode, as network namespaces are unavailable",
    )
    OPEN_CLIENT = (
        "open_client",
        Display.FIRST,
        "tests that still had a connection to a node when its cluster was closed",
    )

    DRILL_WARNING = "drill_warning", Display.BELOW_TABLE, "Warning for"
    CHECK_FAILURE = "replication_failure", Display.BELOW_TABLE, "Failure of"
    CHECK_NOT_TESTED = "replication_not_tested", Display.BELOW_TABLE, "Not tested in"
    CHECK_NOTE = "replication_note", Display.BELOW_TABLE, "Note for"
    CHECK_LIMIT = "replication_limit", Display.BELOW_TABLE, "Left out of"

    def __init__(self, stored_name: str, display: Display, heading: str) -> None:
        self.stored_name = stored_name
        """The name of its property in a JUnit file of a legacy family, which must not change."""
        self.display = display
        self.heading = heading


ONLY_AFTER_A_PASS = frozenset(
    {RemarkKind.IDLE_FAILOVER, RemarkKind.IDLE_SUCCESSOR, RemarkKind.BYPASS_UNCHECKED}
)
"""These say nothing about a test that has failed anyway."""

FAILS_STRICT_RUN = frozenset(
    {
        RemarkKind.INEFFECTIVE_FAULT,
        RemarkKind.IDLE_FAILOVER,
        RemarkKind.SERVICE_FAILED,
        RemarkKind.CHECK_NOT_TESTED,
    }
)
"""With `--cutheal-strict`, the call that finds one of these fails the test."""


class Remark(NamedTuple):
    """One reason. Below a table, its text begins with the name of its drill or scenario, and a colon."""

    kind: RemarkKind
    text: str


class Remarks:
    """The remarks about one cluster that no summary has yet."""

    def __init__(self) -> None:
        self._pending: list[Remark] = []

    def add(self, kind: RemarkKind, *texts: str) -> None:
        """Add one remark for each text."""
        self._pending += [Remark(kind, text) for text in texts]

    def take(self) -> list[Remark]:
        """Return the remarks so far, each once, and forget them."""
        taken, self._pending = self._pending, []
        return list(dict.fromkeys(taken))
