"""The rounds of the scenario `clock_skew`: a change replaces what its node has shown, whatever the time."""

from collections.abc import Sequence

from cutheal.harness.cluster.nodes.clock import MISTIMED_WAITS
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.stage import Round, Stage
from cutheal.harness.cluster.replication.store import CALL
from cutheal.harness.cluster.replication.stories import SKEW_DELETE, SKEW_REWRITES, SKEW_UPDATE, Story
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SKEW = "+1m"


def overwrite(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """Two other nodes change the keys. One key is changed so often that a small logical counter overflows."""
    keys = _written_ahead(stage, a, [SKEW_UPDATE, SKEW_DELETE, SKEW_UPDATE, SKEW_DELETE, SKEW_REWRITES])
    with stage.briefly(f"keys had been overwritten that {a.name} had written with its clock a minute ahead"):
        stage.play(keys[:2], b, c)
        stage.play(keys[2:], c, b)


def overwrite_after_restart(stage: Stage, a: Node, b: Node, c: Node) -> None:
    """A node that restarts alone has to have stored the latest time that it has seen."""
    if not stage.is_durable:
        return
    keys = _written_ahead(stage, a, [SKEW_UPDATE, SKEW_DELETE])
    situation = f"{b.name} had restarted in a partition, and changed keys from the fast clock of {a.name}"
    with stage.briefly(situation), stage.separate(b):
        stage.restart(b)
        stage.play(keys, b, c)
        stage.run_for(1 / 3)


def _written_ahead(stage: Stage, node: Node, stories: Sequence[Story]) -> list[str]:
    """Return keys on whose first values the nodes have agreed, after a node with a fast clock wrote them."""
    stage.creator = node.name
    stage.store.moment = f"while the clock of {node.name} was a minute ahead"
    skew = node.clock(SKEW)
    keys: list[str] = []
    try:
        with skew:
            if skew.impact != MISTIMED_WAITS:
                keys = stage.prepare_keys(stories)
    except Exception as error:
        # The end of the skew finds every wait that it has prolonged. That explains a failure, but no crash.
        if skew.impact != MISTIMED_WAITS or isinstance(error, NodeDied):
            raise
        stage.store.verdict.withdraw_failure()
    if skew.impact == MISTIMED_WAITS:
        raise Unsupported(
            f"{node.name} waits for a time of day, so a clock skew in proxy mode would stall it for a "
            "minute; give its program netns=True",
            call=CALL,
        )
    return keys


ROUNDS: tuple[Round, ...] = (overwrite, overwrite_after_restart)
