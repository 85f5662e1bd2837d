"""Keys and values that the repair of a replica may encode differently from an ordinary write."""

from collections.abc import Mapping, Sequence

from cutheal.excerpt import excerpt
from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.history import Call
from cutheal.harness.checkers.operation import frozen
from cutheal.harness.cluster.checks.replicas import change_of
from cutheal.harness.cluster.replication.store import CheckedStore
from cutheal.harness.cluster.replication.stories import DELETE, RESTORE, WRITE, Story
from cutheal.harness.workload.workload import WorkloadStuck

_REASON_CHARS_MAX = 120

STRAGGLER_WAIT = 1 / 3
"""Once a node shows an ordinary change, it gets this long to show the unusual ones that came before."""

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
    """Return two batches with the kinds of data that some node stores unchanged, and deletes again.

    Each other kind is left out with a note. Only the node that is sent the data counts here. If its peers
    alter it, that is a bug of the replication, which the scenario then finds.
    """
    kinds = [kind for kind, stories in _STORIES_BY_KIND.items() if store.keys.select(stories)]
    failures = _try_kinds(store, writers[0], kinds)
    for writer in writers[1:]:  # A node that forwards writes shows only what replication has brought back.
        still_failing = _try_kinds(store, writer, list(failures))
        failures = {kind: failure for kind, failure in failures.items() if kind in still_failing}
    for kind, failure in failures.items():
        reason = excerpt(" ".join(failure.split()), _REASON_CHARS_MAX)
        store.verdict.note(
            f"{kind} was not staged, because the node that is sent it refuses or alters it", reason
        )
    store.contents.ignore_present_differences()

    def batch() -> list[str]:
        return [
            store.keys.new(story, suffix=KEY_SUFFIXES.get(kind, ""), first_value=VALUES.get(kind))
            for kind in kinds
            if kind not in failures
            for story in store.keys.select(_STORIES_BY_KIND[kind])
        ]

    return batch(), batch()


def _try_kinds(store: CheckedStore, node: str, kinds: Sequence[str]) -> dict[str, str]:
    """Write and delete a key of each kind through one node. For each kind that fails there, return why."""
    if not kinds:
        return {}
    keys = {kind: store.keys.new_unchecked(KEY_SUFFIXES.get(kind, "")) for kind in (*kinds, "ordinary")}
    of_writes = _try_changes(store, node, {key: VALUES.get(kind, "v0") for kind, key in keys.items()})
    of_deletes = _try_changes(store, node, dict.fromkeys(keys.values()))
    failures = of_deletes | of_writes  # If a write has failed, that explains the failure of its delete.
    return {kind: failures[keys[kind]] for kind in kinds if keys[kind] in failures}


def _try_changes(store: CheckedStore, node: str, changes: Mapping[str, str | None]) -> dict[str, str]:
    """Make changes outside the history. For each key whose change the node does not show, return why.

    The last change is an ordinary one. Once it shows, the others get only a little more time.
    """
    failures: dict[str, str] = {}

    def succeeds(call: Call, expected: str | None = None) -> bool:
        try:
            result = store.replicas.perform_unrecorded(node, call)
        except WorkloadStuck:
            raise
        except Exception as error:  # noqa: BLE001 - the test's functions may reject such data in any way
            failures[call.key] = f"a {call.f} raises {type(error).__name__}: {error}"
            return False
        if result != expected:
            failures[call.key] = f"{node} returns {describe_value(frozen(result))}"
            return False
        return True

    pending = {key: value for key, value in changes.items() if succeeds(change_of(key, value))}

    def read_pending() -> Sequence[str]:
        """Read the keys whose change has not shown yet, and return those for which that is still so."""
        for key, value in list(pending.items()):
            if succeeds(Call(f="read", key=key), value):
                del pending[key]
                failures.pop(key, None)
        return list(pending)

    *_, last_key = changes
    store.poll("an ordinary change to show", lambda: last_key not in read_pending(), store.within_real_s)
    store.poll("unusual data to show", lambda: not read_pending(), STRAGGLER_WAIT * store.for_real_s)
    return failures
