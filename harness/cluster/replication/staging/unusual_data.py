"""Keys and values that the repair of a replica may encode differently from an ordinary write."""

from collections.abc import Sequence

from cutheal.harness.cluster.replication.clients.sample_writes import Sample, refused_samples
from cutheal.harness.cluster.replication.rules.stories import DELETE, RESTORE, WRITE, Story
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.verdicts import Case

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
    "long-value": "x" * 10_000,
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


def unusual_batches(store: CheckedStore, writers: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return two batches with the kinds of data that the store accepts."""
    kinds = [kind for kind, stories in _STORIES_BY_KIND.items() if store.keys.select(stories)]
    samples = {
        kind: Sample(value=VALUES[kind]) if kind in VALUES else Sample(KEY_SUFFIXES[kind]) for kind in kinds
    }
    failures = refused_samples(store, writers, samples)
    for kind, reason in failures.items():
        store.verdict.observe(
            Case.DETAIL,
            f"{kind} was not staged, because the node that is sent it refuses or alters it",
            reason,
        )
    if failures and len(failures) == len(kinds):
        store.verdict.observe(Case.NOT_APPLICABLE, "the store accepts none of the unusual keys and values")

    def batch() -> list[str]:
        return [
            store.keys.new(story, suffix=KEY_SUFFIXES.get(kind, ""), first_value=VALUES.get(kind))
            for kind in kinds
            if kind not in failures
            for story in store.keys.select(_STORIES_BY_KIND[kind])
        ]

    return batch(), batch()
