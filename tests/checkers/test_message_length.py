"""A check that has many findings still fits on a screen."""

import json

from cutheal import check_set
from tests.checkers.histories import read_lines


def test_a_failed_set_check_names_each_key_and_has_examples_for_the_first():
    keys = [f"k{number}" for number in range(10)]
    calls = [{"f": "add", "key": key, "value": element} for key in keys for element in range(50)]
    calls += [{"f": "read", "key": key, "value": []} for key in keys]
    events = [{**call, "process": 0, "type": kind} for call in calls for kind in ("invoke", "ok")]
    result = check_set(read_lines(map(json.dumps, events)).operations)
    message = str(result)
    assert len(message.splitlines()) <= 15
    assert all(f'"{key}"' in message for key in keys)
    assert "add 0" in message
    assert "read []" in message
