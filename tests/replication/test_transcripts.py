"""What each scenario does, step by step. The files in `transcripts/` are the expected result.

A transcript has the faults, and the writes and deletes of a few stories, on a correct store. Reads are left
out, because their number depends on timing. After a deliberate change, record the files again, and read the
diff:

    CUTHEAL_TEST_RECORD=1 pytest tests/replication/test_transcripts.py
"""

import os
import re
from pathlib import Path
from typing import NamedTuple

import pytest

from cutheal import SCENARIOS, read_history
from cutheal.harness.checkers.eventual.checker import describe_value
from tests.replication.subjects import KEYS, MEMBER_SCENARIOS, SHORT_ROUNDS, on_store

pytestmark = pytest.mark.takes_long

TRANSCRIPTS = Path(__file__).with_name("transcripts")

STORIES = ["delete-here-update-there", "create-key-with-colon"]
"""The first has a part on each of two nodes, and `unusual_data` plays the second."""

STORIES_OF_SHORT_ROUNDS = {
    "failover": ["leader-create", "leader-update", "leader-delete"],
    "concurrent_clients": ["race-update-delete", "clients-delete-update"],
    "crash_in_catch_up": ["bulk-delete"],
    "clock_skew": ["skew-update", "skew-delete"],
}

LONG_ROUNDS = [name for name in SCENARIOS if name not in SHORT_ROUNDS + MEMBER_SCENARIOS]

TIMING_DEPENDENT = ["flapping"]
"""Scenarios whose writes depend on timing, so their transcripts contain only the faults."""


def assert_recorded(scenario, transcript):
    path = TRANSCRIPTS / f"{scenario}.txt"
    if os.environ.get("CUTHEAL_TEST_RECORD"):
        path.write_text(transcript)
    assert transcript == path.read_text()


def changes_in(history, *left_out):
    changes = (operation for operation in history.operations if operation.f != "read")
    return [change for change in changes if not change.key.startswith(("first-write", *left_out))]


def transcript_of(history, *, has_changes):
    """Return every fault and change in order."""
    events = []
    for fault in history.faults:
        events.append((fault.since_ns, f"fault: {fault.name}"))
        is_wiped = any(wipe.time_ns == fault.since_ns for wipe in history.wipes)
        events.append((fault.until_ns, f"ends:  {fault.name}{', and was wiped' if is_wiped else ''}"))
    for change in changes_in(history, "bulk-", "stream-") if has_changes else ():
        value = f" = {describe_value(change.value)}" if change.f == "write" else ""
        events.append((change.invoked_ns, f"    {change.node} {change.f} {change.key}{value}"))
    return "".join(f"{line}\n" for _, line in sorted(events))


@pytest.mark.slow
@on_store()
@pytest.mark.parametrize("scenario", LONG_ROUNDS)
def test_a_scenario_follows_its_transcript(cluster, scenario):
    cluster.check_replication(scenario, KEYS, stories=STORIES, for_s=1)
    history = read_history(cluster.histories[-1])
    assert_recorded(scenario, transcript_of(history, has_changes=scenario not in TIMING_DEPENDENT))


class Period(NamedTuple):
    """A time in which some fault is always active. `names` has each fault once, by its first start."""

    since_ns: int
    until_ns: int
    names: list[str]


def periods_of(history):
    periods = []
    for fault in history.faults:
        if periods and fault.since_ns <= periods[-1].until_ns:
            since_ns, until_ns, names = periods.pop()
            names = list(dict.fromkeys([*names, fault.name]))
            periods.append(Period(since_ns, max(until_ns, fault.until_ns), names))
        else:
            periods.append(Period(fault.since_ns, fault.until_ns, [fault.name]))
    return periods


def outline_of(history):
    """Return the kinds of changes that each node is sent before and during each period of faults.

    Their order and their number depend on timing, and so does the number of kills in a catch-up. A client
    may send once more right after a heal, so the kinds of a period are not listed again behind it.
    """
    changes = changes_in(history, "first-delete", "stream-")

    def kinds_between(since_ns, until_ns):
        within = (change for change in changes if since_ns <= change.invoked_ns < until_ns)
        return {f"    {change.node} {change.f} {re.sub('-1-.*', '', change.key)}" for change in within}

    lines, previous, during = [], Period(0, 0, []), set()
    *periods, _restart_of_all = periods_of(history)
    for period in periods:
        lines += ["no fault", *sorted(kinds_between(previous.until_ns, period.since_ns) - during)]
        during = kinds_between(period.since_ns, period.until_ns)
        lines += [*(f"fault: {name}" for name in period.names), *sorted(during)]
        previous = period
    return "".join(f"{line}\n" for line in lines)


def with_short_rounds(scenario, *marks, **options):
    return pytest.param(scenario, marks=[on_store(leader=lambda _api: "s1", **options), *marks])


@pytest.mark.slow
@pytest.mark.parametrize(
    "scenario",
    [
        with_short_rounds("failover"),
        with_short_rounds("concurrent_clients"),
        with_short_rounds("crash_in_catch_up"),
        with_short_rounds("clock_skew", pytest.mark.needs_linux, netns=True),
    ],
)
def test_a_scenario_with_short_rounds_follows_its_transcript(cluster, scenario):
    cluster.check_replication(scenario, KEYS, stories=STORIES_OF_SHORT_ROUNDS[scenario])
    assert_recorded(scenario, outline_of(read_history(cluster.histories[-1])))


@pytest.mark.slow
@on_store()
def test_clients_write_before_and_while_a_node_catches_up_on_a_backlog(cluster):
    cluster.check_replication("concurrent_clients", KEYS, stories=["stream-create"])
    history = read_history(cluster.histories[-1])
    *_, cut = (fault for fault in history.faults if fault.facts.cut)
    creates = [change for change in changes_in(history) if change.key.startswith("stream-create")]
    assert sum(cut.since_ns < create.invoked_ns < cut.until_ns for create in creates) > 10
    # Each client may be too late for the heal once, so only further writes show that it has gone on.
    late = [create.node for create in creates if create.invoked_ns > cut.until_ns]
    assert min(late.count("s1"), late.count("s3")) > 2
