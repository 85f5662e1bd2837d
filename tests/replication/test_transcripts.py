"""What each scenario does, step by step. The files in `transcripts/` are the expected result.

A transcript has the faults, and the writes and deletes of two stories, on a correct store. Reads are left
out, because their number depends on timing. After a deliberate change, record the files again, and read the
diff:

    CUTHEAL_TEST_RECORD=1 pytest tests/replication/test_transcripts.py -m ""
"""

import os
from pathlib import Path

import pytest

from cutheal import SCENARIOS, read_history
from cutheal.harness.checkers.eventual.checker import describe_value
from tests.replication.subjects import KEYS, SHORT_ROUNDS, on_store

TRANSCRIPTS = Path(__file__).with_name("transcripts")

STORIES = ["delete-here-update-there", "create-key-with-colon"]
"""The first has a part on each of two nodes, and `unusual_data` plays the second."""

LEFT_OUT = ("first-write", "bulk-", "stream-")

LONG_ROUNDS = [name for name in SCENARIOS if name not in SHORT_ROUNDS]
"""Even the faults of the other scenarios depend on timing."""

TIMING_DEPENDENT = ["flapping"]
"""Scenarios whose writes depend on timing, so their transcripts contain only the faults."""


def transcript_of(history, *, has_changes):
    events = []
    for fault in history.faults:
        events.append((fault.since_ns, f"fault: {fault.name}"))
        is_wiped = any(wipe.time_ns == fault.since_ns for wipe in history.wipes)
        events.append((fault.until_ns, f"ends:  {fault.name}{', and was wiped' if is_wiped else ''}"))
    for change in history.operations if has_changes else ():
        if change.f != "read" and not change.key.startswith(LEFT_OUT):
            value = f" = {describe_value(change.value)}" if change.f == "write" else ""
            events.append((change.invoked_ns, f"    {change.node} {change.f} {change.key}{value}"))
    return "".join(f"{line}\n" for _, line in sorted(events))


@on_store()
@pytest.mark.parametrize(
    "scenario",
    [name if name == "partition" else pytest.param(name, marks=pytest.mark.slow) for name in LONG_ROUNDS],
)
def test_a_scenario_follows_its_transcript(cluster, scenario):
    cluster.check_replication(scenario, KEYS, stories=STORIES, for_s=1)
    transcript = transcript_of(
        read_history(cluster.histories[-1]), has_changes=scenario not in TIMING_DEPENDENT
    )
    path = TRANSCRIPTS / f"{scenario}.txt"
    if os.environ.get("CUTHEAL_TEST_RECORD"):
        path.write_text(transcript)
    assert transcript == path.read_text()
