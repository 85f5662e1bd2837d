"""Changes keys while no fault is active. A store has to take these changes, unlike those of a scenario."""

from collections.abc import Iterable, Sequence

from cutheal.excerpt import LINE_CHARS_MAX, excerpt, join_words
from cutheal.harness.checkers.formatting import abbreviate
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.cluster.replication.agreement import await_changes
from cutheal.harness.cluster.replication.failure import failure_with_lines
from cutheal.harness.cluster.replication.player import change_of
from cutheal.harness.cluster.replication.store import CheckedStore
from cutheal.harness.cluster.replication.stories import PROBE
from cutheal.harness.cluster.replication.suspects import Suspects

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Change = tuple[str, str, str | None]
"""A node, a key and a value. The value None stands for a delete."""


def await_writers(store: CheckedStore) -> list[str]:
    """Wait until the nodes take writes as they did at first, and return those that do."""
    refusing = {name: store.keys.new(PROBE) for name in store.writers}

    def are_enough() -> bool:
        for name, key in list(refusing.items()):
            if _takes(store, name, key, store.keys.first_values[key]):
                del refusing[name]
        return not refusing or (not store.do_all_take_writes and len(refusing) < len(store.writers))

    if not store.happens("the nodes to take writes", are_enough, store.within_real_s):
        errors = [store.replicas.errors[name] for name in refusing]
        problem = f"Writes fail on {join_words(list(refusing))}"
        raise failure_with_lines(store, problem, errors, suspects=Suspects(list(refusing)))
    return [name for name in store.writers if name not in refusing]


def make_changes(store: CheckedStore, changes: Iterable[Change], takers: Sequence[str]) -> None:
    """Make each change through its node, or else through any. `takers` is the result of `await_writers`."""
    for preferred, key, value in changes:
        nodes = sorted(store.writers, key=lambda name: (name not in takers, name != preferred))
        _insist(store, nodes, key, value, takers)


def _insist(
    store: CheckedStore, nodes: Sequence[str], key: str, value: str | None, takers: Sequence[str]
) -> None:
    errors: dict[str, str] = {}

    def is_done_on(node: str) -> bool:
        error = _delete(store, node, key) if value is None else _write(store, node, key, value)
        if error is None:
            return True
        errors[node] = error
        return value is None and node in takers and _deletes_after_update(store, node, key)

    what = "a delete" if value is None else "a write"
    if not store.happens(
        f"a node to take {what} of {key}", lambda: any(map(is_done_on, nodes)), store.within_real_s
    ):
        remark = f"The nodes had {store.format_duration(store.within_real_s)} for {abbreviate(key)}."
        raise failure_with_lines(store, f"No node takes {what} of a key", errors.values(), remark, key=key)
    if error := next((errors[node] for node in takers if node in errors), None):
        store.verdict.note(f"{what} failed although no fault was active", excerpt(error, LINE_CHARS_MAX))


def _deletes_after_update(store: CheckedStore, node: str, key: str) -> bool:
    """Find out why a node has refused to delete a key that it shows. Return whether the key is gone now.

    A node that refuses an update too, as a deposed leader does, is right. One that takes the update may only
    just have become able to, so it gets more time for the delete.
    """
    if not _takes(store, node, key, store.keys.new_value()):
        return False
    await_changes(store)
    # Another node writes last, because some stores can delete only what they have written themselves.
    if any(_takes(store, other, key, store.keys.new_value()) for other in store.writers if other != node):
        await_changes(store)
    errors: list[str] = []

    def is_deleted() -> bool:
        errors[:] = filter(None, [_delete(store, node, key)])
        return not errors

    if store.happens(f"{node} to take a delete of {key}", is_deleted, store.within_real_s, errors):
        return True
    if not _takes(store, node, key, store.keys.new_value()):
        return False
    waited = store.format_duration(store.within_real_s)
    remark = (
        f"{node} shows {abbreviate(key)} and takes updates of it, but has refused its delete for {waited}."
    )
    raise failure_with_lines(store, "A node refuses to delete a key", errors, remark, key=key)


def _takes(store: CheckedStore, node: str, key: str, value: str) -> bool:
    return _write(store, node, key, value) is None


def _write(store: CheckedStore, node: str, key: str, value: str) -> str | None:
    """Return the error of a write, or None if it has succeeded."""
    kind, error = store.replicas.perform(node, change_of(key, value))
    return None if kind is Kind.OK else str(error)


def _delete(store: CheckedStore, node: str, key: str) -> str | None:
    """Return the error of a delete, or None if the key has no value. A missing key may be refused."""
    kind, error = store.replicas.perform(node, change_of(key, None))
    if kind is Kind.OK or store.replicas.perform(node, Call(f="read", key=key)) == (Kind.OK, None):
        return None
    return str(error)
