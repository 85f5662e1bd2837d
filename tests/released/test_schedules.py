"""Seeds give the schedules that they gave in release 0.7, whose generator wrote `schedules.jsonl`."""

import json
from pathlib import Path
from typing import Any

import pytest

from cutheal import Schedule

RECORDS = [json.loads(line) for line in Path(__file__).with_name("schedules.jsonl").read_text().splitlines()]

GENERATED = [record for record in RECORDS if "arguments" in record]

EXPLORED = [record for record in RECORDS if "explore_seed" in record]
"""The first runs of `cutheal explore --seed 7` for a block with `for_s=45` on three nodes."""


@pytest.mark.parametrize("record", GENERATED, ids=lambda record: f"seed {record['arguments']['seed']}")
def test_a_seed_generates_the_released_schedule(record: dict[str, Any]) -> None:
    assert json.loads(Schedule.generate(**record["arguments"]).to_json()) == record["schedule"]


def test_released_schedules_are_read_and_written_unchanged() -> None:
    stored = [record["schedule"] for record in RECORDS]
    assert [json.loads(Schedule.from_json(json.dumps(schedule)).to_json()) for schedule in stored] == stored
