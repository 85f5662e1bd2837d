"""Which nodes are sent stories during a fault."""

import pytest

from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.replication.rules.sharding import SHARDED, USUAL
from cutheal.harness.cluster.replication.rules.writer_health import WriterHealth, is_worth_probing

WRITTEN = ("write", Kind.OK, 0)
SLOWLY_WRITTEN = ("write", Kind.OK, 1)
READ = ("read", Kind.OK, 0)
REFUSED = ("write", Kind.FAIL, 0)
FAILED_READ = ("read", Kind.FAIL, 0)
REFUSED_DELETE = ("delete", Kind.FAIL, 0)
UNANSWERED_DELETE = ("delete", Kind.INFO, 0)
TIMEOUT = ("write", Kind.INFO, 0.5)

STATES = {
    "an acknowledged change": (USUAL, [WRITTEN], "accepting"),
    "a slow success is no timeout": (USUAL, [SLOWLY_WRITTEN], "accepting"),
    "a read proves nothing": (USUAL, [READ], "doubtful"),
    "two errors": (USUAL, [WRITTEN, REFUSED, REFUSED], "doubtful"),
    "three errors": (USUAL, [REFUSED, FAILED_READ, UNANSWERED_DELETE], "unavailable"),
    "a change between the errors": (USUAL, [REFUSED, REFUSED, WRITTEN, REFUSED], "doubtful"),
    "a read between the errors": (USUAL, [REFUSED, REFUSED, READ, REFUSED], "unavailable"),
    "refused deletes": (USUAL, [WRITTEN, *[REFUSED_DELETE] * 3], "accepting"),
    "a timeout": (USUAL, [WRITTEN, TIMEOUT], "unavailable"),
    "an error after a timeout": (USUAL, [TIMEOUT, REFUSED], "unavailable"),
    "a change after a timeout": (USUAL, [TIMEOUT, WRITTEN], "accepting"),
    "nine timeouts with shards": (SHARDED, [TIMEOUT] * 9, "doubtful"),
    "ten timeouts with shards": (SHARDED, [TIMEOUT] * 10, "unavailable"),
}


@pytest.mark.parametrize(("tactics", "responses", "state"), STATES.values(), ids=STATES)
def test_the_responses_of_a_node_decide_its_state(tactics, responses, state):
    health = WriterHealth()
    for response in responses:
        health.on_response("s1", *response, tactics)
    assert health.accepting == ({"s1"} if state == "accepting" else set())
    assert health.unavailable == ({"s1"} if state == "unavailable" else set())


def test_the_errors_of_different_nodes_do_not_add_up():
    health = WriterHealth()
    for node in ("s1", "s2", "s3"):
        health.on_response(node, *REFUSED, USUAL)
    assert not health.unavailable


@pytest.mark.parametrize(
    ("time_left", "succeeded", "probe_failed", "expected"),
    [
        (True, False, True, True),
        (False, True, False, True),
        (False, True, True, False),
        (False, False, False, False),
    ],
)
def test_a_late_probe_needs_an_earlier_success(time_left, succeeded, probe_failed, expected):
    found = is_worth_probing(
        has_time_left=time_left, has_any_succeeded=succeeded, has_probe_failed=probe_failed
    )
    assert found is expected
