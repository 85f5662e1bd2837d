"""The moment at which a check finds a problem, which ends the first line of its failure."""

from enum import Enum
from typing import NamedTuple

from cutheal.harness.cluster.nodes.node import Node


class Event(Enum):
    """What has happened to a store. Each value completes a sentence such as "The nodes differ ..."."""

    NOTHING = "without any fault"
    RAN = "after the nodes had run without any fault"

    # Faults of processes
    DOWN = "after {} had been down"
    PAUSED = "after {} had been paused"
    RESTARTED = "after {} had restarted"
    RESTARTED_IN_PARTITION = "after {} had restarted while {} was cut off"
    EMPTIED = "after {} had returned empty"
    EMPTIED_IN_PARTITION = "after {} had returned empty inside a partition"
    EMPTIED_NEAR_STALE_NODE = "after {} had returned empty and met the outdated {}"
    KILLED_IN_CATCH_UP = "after {} had been killed while it was catching up on {} keys"

    # Faults of the network
    CUT_OFF = "after {} had been cut off"
    CUT_OFF_IN_TURN = "after first {} and then {} had been cut off"
    CUT_OFF_WITH_BACKLOG = "after {} had been cut off with a backlog"
    CUT_OFF_FROM_DELETES = "after {} had been cut off from the deletion of all keys"
    LINK_CUT = "after the link between {} and {} had been cut"
    SEPARATED = "after {}, {} and {} had been separated"
    REQUESTS_LOST = "after the requests of {} had been lost"
    REPLIES_LOST = "after the replies from and to {} had been lost"
    MESSAGES_HELD = "after the messages from {} to {} had been held back"
    FLAPPED = "after {} had come and gone"

    # The rounds of `failover`
    PENDING_WRITES = "after {} had been cut off with pending writes"
    ONE_STALE_CHANGE = "after {} had been cut off with one change"
    RESTARTED_AFTER_REPAIR = "after {} had been cut off with one change, and had later restarted"
    LONGER_STALE_LOG = "after {} had been cut off with six changes, and its successor had been killed"
    KILLED_UNDER_LOAD = "after {} had been killed under load, with slow messages"

    # The rounds of `concurrent_clients`
    TWO_NODE_RACE = "after two nodes had been sent changes of one key at the same instant"
    ONE_NODE_RACE = "after several clients had written to one node at once"
    RESTARTED_AFTER_RACE = "after several clients had written to one node at once, and all had restarted"
    CHANGED_IN_TRANSIT = "after keys had been changed while {} was fetching them over slow links"
    WRITES_AFTER_HEAL = "after clients had kept writing right after the heal of {}"
    WRITES_AFTER_RESTART = "after clients had kept writing right after the restart of {}"
    OVERTAKEN = "after keys had been changed again while {} was waiting in vain to pass on a change"
    STEADY_LOAD = "after clients had kept writing while {} was cut off, and while it caught up"

    # The rounds of `clock_skew`
    CLOCK_AHEAD = "while the clock of {} was a minute ahead"
    SKEW_OVERWRITTEN = "after keys had been overwritten that {} had written with its clock a minute ahead"
    SKEW_RESTARTED = "after {} had restarted in a partition, and changed keys from the fast clock of {}"

    # The rounds of `long_partition` and `far_behind`
    SPLIT_EVENLY = "after {} had been separated from {}"
    LARGE_VALUES_CUT = "after short cuts had hit {} while large values were on their way"
    FAR_BEHIND = "after {} had missed {}"

    # The rounds of `brief_faults` and `unusual_data`
    DISK_FULL = "after the disk of {} had been full"
    SYNC_FAILED = "after syncs of {} had failed"
    WRITE_TORN = "after {} had lost power during a write"
    REFUSED = "after the connections from and to {} had been refused"
    RESTARTED_AFTER_REST = "after brief faults of {}, deletes, a rest, and a restart of {}"
    SENT_LARGE = "after the store had been sent {}"

    # Changes of membership
    REPLACED = "after {} had been lost for good, and replaced by {}"
    JOINED = "after {} had joined"
    RESTARTED_AFTER_JOIN = "after {} had joined, and all nodes had restarted"
    LEFT = "after {} had left"
    REMOVED_RETURNED = "after the removed {} had returned with its old data"

    # A function of the test
    IN_FUNCTION = "during {}()"
    AFTER_FUNCTION = "after {}()"

    # A crash point, which describes itself
    CRASHED = "after a crash {}"
    POWER_LOST = "after a power loss {}"

    def of(self, *subjects: Node | str | int) -> Moment:
        """Return the moment after this event, given one subject for each `{}`."""
        return Moment(self, tuple(each.name if isinstance(each, Node) else each for each in subjects))


class Moment(NamedTuple):
    """The last event of a check. Only `str()` puts it into words.

    Args:
        event: What has happened.
        subjects: The names and numbers that the event's text needs.
        duration: How long the fault was measured to last, as in "3 s", if the scenario has timed it.
        has_further_writes: Whether the check has since begun to change keys without a fault.
        has_further_restart: Whether it has then killed and started all nodes.
    """

    event: Event = Event.NOTHING
    subjects: tuple[str | int, ...] = ()
    duration: str | None = None
    has_further_writes: bool = False
    has_further_restart: bool = False

    def __str__(self) -> str:
        prefix = "during further writes, " if self.has_further_writes else ""
        prefix = "after further writes and a second restart, " if self.has_further_restart else prefix
        suffix = f" for {self.duration}" if self.duration else ""
        return prefix + self.event.value.format(*self.subjects) + suffix
