"""Overwrite and delete keys that were written on a node whose clock is a minute ahead.

This finds a change that loses to a value which its node had already returned.
"""

from collections.abc import Sequence

from cutheal.harness.cluster.nodes.clock import MISTIMED_WAITS
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.rules.stories import SKEW_DELETE, SKEW_REWRITES, SKEW_UPDATE, Story
from cutheal.harness.cluster.replication.staging.stage import REPLICATION_ATTEMPT, Round, Stage
from cutheal.harness.cluster.replication.store.checked_store import CALL
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SKEW = "+1m"


def overwrite(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Overwrite keys that carry a time from the future.

    1. Set the clock of `a` ahead, write some keys there, wait until the nodes agree, and reset the clock.
    2. Update and delete those keys through `b` and `c`. Update one of them 300 times.

    This finds a store that orders changes by the wall clock alone, and a hybrid clock whose small logical
    counter overflows.
    """
    keys = _written_ahead(stage, a, [SKEW_UPDATE, SKEW_DELETE, SKEW_UPDATE, SKEW_DELETE, SKEW_REWRITES])
    count_on_b = len(stage.keys.select([SKEW_UPDATE, SKEW_DELETE]))  # `stories=` may leave some out.
    with stage.short_round(Event.SKEW_OVERWRITTEN.of(a)):
        stage.play(keys[:count_on_b], b, c)
        stage.play(keys[count_on_b:], c, b)


def overwrite_after_restart(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Overwrite such keys on a node that has restarted, and that cannot ask its peers for the time.

    1. Write keys with the clock of `a` ahead, as in `overwrite`.
    2. Cut `b` off, restart it, and update and delete those keys there.

    This finds a node that does not store the latest time that it has seen. It needs a durable store.
    """
    if not stage.is_durable:
        return
    keys = _written_ahead(stage, a, [SKEW_UPDATE, SKEW_DELETE])
    with stage.short_round(Event.SKEW_RESTARTED.of(b, a)), stage.separate(b):
        stage.restart(b)
        stage.play(keys, b, c)
        stage.wait(REPLICATION_ATTEMPT)


def _written_ahead(stage: Stage, node: Node, stories: Sequence[Story]) -> list[str]:
    """Return keys on whose first values the nodes have agreed, after a node with a fast clock wrote them.

    Raises:
        Unsupported: The node has waited for a time of day, so that the skew has stalled it. Proxy mode cannot
            prevent that, and the store is not to blame.
    """
    stage.creator = node.name
    stage.course.moment = Event.CLOCK_AHEAD.of(node)
    skew = node.clock(SKEW)
    keys: list[str] = []
    try:
        with skew:
            # The start of a skew sets `impact` if the node is in such a wait already.
            if skew.impact != MISTIMED_WAITS:
                keys = stage.prepare_keys(stories)
    except Exception as error:
        # The end of the skew finds every wait that it has prolonged. That explains a failure, but no crash.
        if skew.impact != MISTIMED_WAITS or isinstance(error, NodeDied):
            raise
        stage.verdict.failure = None  # The error below fails the test in its place.
    if skew.impact == MISTIMED_WAITS:
        raise Unsupported(
            f"{node.name} waits for a time of day, so a clock skew in proxy mode would stall it for a "
            "minute; give its program netns=True",
            call=CALL,
        )
    return keys


ROUNDS: tuple[Round, ...] = (overwrite, overwrite_after_restart)
