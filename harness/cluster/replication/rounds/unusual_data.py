"""Cut a node off, and change keys and values that are empty, large, or have special characters.

This finds a repair that uses another encoding, and a node that accepts what its peers cannot read.
`size_limits.py` has the last round.
"""

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.sample_writes import Sample
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.rules.stories import DELETE, RESTORE, WRITE, Story
from cutheal.harness.cluster.replication.staging.stage import Stage
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

KEY_SUFFIXES = {
    "key-with-colon": ":a:b",
    "key-with-capitals": "Ab",
    "key-with-punctuation": ".a,b=c&d+e|f",
    "key-with-space": " a",
    "key-with-accent": "é",
}

VALUES = {
    "empty-value": "",
    "value-with-punctuation": ' a:b,"c"\\é|=',
    "value-with-lines": "a\tb\nc",
    "long-value": "v0-10KB",  # This is a label, which the client expands.
}

PLAIN_STORIES = (
    Story("create", (RESTORE,), is_new=True),
    Story("update", (WRITE,)),
    Story("delete", (DELETE,)),
    Story("untouched"),
)

_STORIES_BY_KIND = {
    kind: [story._replace(name=f"{story.name}-{kind}") for story in PLAIN_STORIES]
    for kind in (*KEY_SUFFIXES, *VALUES)
}

UNUSUAL_STORIES = tuple(story for stories in _STORIES_BY_KIND.values() for story in stories)
"""Each plain story with each kind of unusual data, such as `delete-key-with-colon`."""


def unusual_data(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Cut `a` off, and change unusual keys and values. This finds a repair that uses another encoding."""
    first, second = _new_batches(stage)
    stage.create(first + second)
    with stage.during(stage.separate(a), Event.CUT_OFF.of(a)):
        stage.play(first, a, b)
        stage.play(second, b, a)


def _new_batches(stage: Stage) -> tuple[list[str], list[str]]:
    """Return two batches with the kinds of data that the store accepts."""
    kinds = [kind for kind, stories in _STORIES_BY_KIND.items() if stage.keys.select(stories)]
    samples = {
        kind: Sample(value=VALUES[kind]) if kind in VALUES else Sample(KEY_SUFFIXES[kind]) for kind in kinds
    }
    failures = stage.refused_samples(samples)
    for kind, reason in failures.items():
        stage.verdict.note_fact(
            f"{kind} was not staged, because the node that is sent it refuses or alters it", reason
        )
    if failures and len(failures) == len(kinds):
        stage.verdict.observe(Case.NOT_APPLICABLE, "the store accepts none of the unusual keys and values")

    def batch() -> list[str]:
        return [
            stage.keys.new(story, suffix=KEY_SUFFIXES.get(kind, ""), first_value=VALUES.get(kind))
            for kind in kinds
            if kind not in failures
            for story in stage.keys.select(_STORIES_BY_KIND[kind])
        ]

    return batch(), batch()
