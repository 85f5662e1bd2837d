"""Changes keys while no fault is active. A store has to accept these changes, unlike those of a round."""

from collections.abc import Iterable, Sequence

from cutheal.harness.checkers.formatting import abbreviate
from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.clients.write_probe import WriteProbe
from cutheal.harness.cluster.replication.judging.agreement import await_changes
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.judging.failure import failure_with_lines
from cutheal.harness.cluster.replication.judging.suspects import Suspects
from cutheal.harness.cluster.replication.rules.keys import Change
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt, join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def await_writers(check: Check) -> list[str]:
    """Wait until the nodes accept writes as they did in the preflight, and return those that do."""
    probe, writers = WriteProbe(check.client), check.store.writers
    is_one_enough = not check.course.do_all_accept_writes
    if not probe.await_all(writers, check.timing.within_real_s, is_one_enough=is_one_enough):
        errors = [check.client.replicas.errors[name] for name in probe.refusing]
        problem = f"Writes fail on {join_words(probe.refusing)}"
        raise failure_with_lines(check, problem, errors, suspects=Suspects(probe.refusing))
    return [name for name in writers if name in probe.accepted]


def make_changes(check: Check, changes: Iterable[Change], accepting: Sequence[str]) -> None:
    """Make each change through its node, or else through any. `accepting` comes from `await_writers`."""
    for change in changes:
        _retry_until_done(check, change, accepting)


def _retry_until_done(check: Check, change: Change, accepting: Sequence[str]) -> None:
    """Offer a change to one writer after another, and fail the check if none accepts it within `within_s`."""
    preferred, key, value = change
    nodes = sorted(check.store.writers, key=lambda name: (name not in accepting, name != preferred))
    errors: dict[str, str] = {}

    def is_done_on(node: str) -> bool:
        nonlocal value
        if errors:
            value = check.client.keys.renewed(key, value)
        error = _error_of(check.client, Change(node, key, value))
        if error is None:
            return True
        errors[node] = error
        if value is None and node in accepting:
            return _retry_refused_delete(check, node, key)  # This sends further changes, and may wait.
        return False

    what = "a delete" if value is None else "a write"
    if not check.timing.poll(f"a node to take {what} of {key}", lambda: any(map(is_done_on, nodes))):
        waited = check.timing.format_duration(check.timing.within_real_s)
        remark = f"The nodes had {waited} for {abbreviate(key)}."
        raise failure_with_lines(check, f"No node takes {what} of a key", errors.values(), remark, key=key)
    if error := next((errors[node] for node in accepting if node in errors), None):
        check.verdict.note_fact(f"{what} failed although no fault was active", excerpt(error, LINE_CHARS_MAX))


def _retry_refused_delete(check: Check, node: str, key: str) -> bool:
    """Send updates to a node that has refused to delete a key that it shows, and retry the delete.

    - If it refuses an update too, as a deposed leader does, it is right. The result is False.
    - If it accepts one, it may only just have become able to, so the delete is retried for `within_s`. The
      result is True if that succeeds.
    - If it still refuses the delete, and accepts another update, the check fails.
    """

    def accepts_update(writer: str) -> bool:
        return _error_of(check.client, Change(writer, key, check.client.keys.new_value())) is None

    if not accepts_update(node):
        return False
    await_changes(check)
    # Another node writes last, because some stores can delete only what they have written themselves.
    if any(accepts_update(other) for other in check.store.writers if other != node):
        await_changes(check)
    errors: list[str] = []

    def is_deleted() -> bool:
        errors[:] = filter(None, [_error_of(check.client, Change(node, key, None))])
        return not errors

    if check.timing.poll(f"{node} to take a delete of {key}", is_deleted, last_seen=errors):
        return True
    if not accepts_update(node):
        return False
    waited = check.timing.format_duration(check.timing.within_real_s)
    remark = (
        f"{node} shows {abbreviate(key)} and takes updates of it, but has refused its delete for {waited}."
    )
    raise failure_with_lines(check, "A node refuses to delete a key", errors, remark, key=key)


def _error_of(client: StoreClient, change: Change) -> str | None:
    """Send a change, and return its error or None. A node may refuse to delete a key that has no value."""
    kind, error = client.replicas.change(*change)
    if kind is Kind.OK:
        return None
    is_absent = change.value is None and client.replicas.read_key(change.node, change.key) == (Kind.OK, None)
    return None if is_absent else str(error)
