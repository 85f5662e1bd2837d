"""Stored schedules can still be read. The generator of release 0.7 wrote `schedules.jsonl`."""

import json
from pathlib import Path

from cutheal import Schedule


def test_released_schedules_are_read_and_written_unchanged() -> None:
    lines = Path(__file__).with_name("schedules.jsonl").read_text().splitlines()
    stored = [json.loads(line)["schedule"] for line in lines]
    assert [json.loads(Schedule.from_json(json.dumps(schedule)).to_json()) for schedule in stored] == stored
