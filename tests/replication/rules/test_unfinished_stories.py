"""How a story goes on after each of its requests."""

import pytest

from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.rules.sharding import SHARDED, USUAL
from cutheal.harness.cluster.replication.rules.stories import DELETE, WRITE, Story
from cutheal.harness.cluster.replication.rules.unfinished_stories import Sent, UnfinishedStories

CONFLICT = Story("key", (WRITE, WRITE), (DELETE,))
WAITS = CONFLICT._replace(waits=True)
KEY = "key-1-1"

# s3 stands in for s1, for which the first part was meant.
ACKNOWLEDGED = Sent("s3", ["v1", "v2"], is_acknowledged=True)
FAILED = ACKNOWLEDGED._replace(is_acknowledged=False)
UNSENT = FAILED._replace(node=None)


def stories_of(*stories):
    keys = Keys(1, ())
    for story in stories:
        keys.new(story)
    return keys, UnfinishedStories(keys)


@pytest.mark.parametrize(
    ("story", "sent", "kept"),
    [
        (CONFLICT, ACKNOWLEDGED, {}),
        (WAITS, ACKNOWLEDGED, {"waiting": {KEY: ("s2", "v2")}}),
        (WAITS, FAILED, {"failed": {"s3": [KEY]}}),
        (WAITS, UNSENT, {"unplayed": {"s1": [KEY]}}),
    ],
)
def test_a_story_is_kept_unless_its_second_part_is_due(story, sent, kept):
    keys, unfinished = stories_of(story)
    assert unfinished.after_first_part(KEY, sent, "s1", "s2") is (not kept)
    for state in ("waiting", "failed", "unplayed"):
        assert getattr(unfinished, state) == kept.get(state, {})
    assert (KEY in keys.skipped) is bool(kept)


def test_a_story_that_succeeds_when_it_is_played_again_is_no_longer_skipped():
    keys, unfinished = stories_of(CONFLICT)
    unfinished.after_first_part(KEY, FAILED, "s1", "s2")
    assert unfinished.after_first_part(KEY, ACKNOWLEDGED, "s1", "s2")
    assert not keys.skipped


@pytest.mark.parametrize(
    ("kind", "shown", "tactics", "outcome"),
    [
        (Kind.OK, "v2", USUAL, "due"),
        (Kind.OK, "v1", USUAL, "waits"),
        (Kind.OK, "v1", SHARDED, "waits"),
        (Kind.FAIL, "v2", USUAL, "waits"),
        (Kind.FAIL, "v2", SHARDED, "ends"),
    ],
)
def test_a_read_decides_whether_a_story_keeps_waiting_behind_the_others(kind, shown, tactics, outcome):
    keys, unfinished = stories_of(WAITS, WAITS)
    for key in keys.stories:
        unfinished.after_first_part(key, ACKNOWLEDGED, "s1", "s2")
    assert unfinished.after_read(KEY, kind, shown, tactics) is (outcome == "due")
    assert list(unfinished.waiting) == (["key-1-2", KEY] if outcome == "waits" else ["key-1-2"])
    assert (KEY in keys.skipped) is (outcome != "due")


@pytest.mark.parametrize(("sent", "is_skipped"), [(ACKNOWLEDGED, False), (FAILED, False), (UNSENT, True)])
def test_a_second_part_is_skipped_only_if_no_node_was_sent_it(sent, is_skipped):
    keys, unfinished = stories_of(CONFLICT)
    unfinished.after_second_part(KEY, sent)
    assert (KEY in keys.skipped) is is_skipped
