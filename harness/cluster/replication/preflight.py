"""Tries the test's functions before any fault, so that a mistake in them is not blamed on the store."""

from collections.abc import Callable
from contextlib import closing, nullcontext
from functools import partial
from typing import Any

from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.checkers.operation import frozen
from cutheal.harness.cluster.checks.replicas import change_of
from cutheal.harness.cluster.checks.store_choice import Connect
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.clients.write_probe import WriteProbe
from cutheal.harness.cluster.replication.judging.agreement import await_changes
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.rules.stories import Story
from cutheal.harness.cluster.replication.store.checked_store import CALL
from cutheal.harness.cluster.replication.store.leadership import Leadership
from cutheal.harness.workload.workload import Indeterminate, Refused
from cutheal.output.excerpt import excerpt, join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_ERROR_CHARS_MAX = 240

_REMEDIES = {
    "write": "check the route or write=",
    "delete": "check the route or delete=",
    "read": "check the route or read=, which has to return None for a missing key",
}


def set_up(check: Check, setup: Callable[..., object], connect: Connect | None) -> None:
    """Call the store's `setup` on the first node that takes it. The keys are not known yet."""
    replicas, errors = check.client.replicas, []

    def is_done_on(node: str) -> bool:
        usual = replicas.clients[node]
        try:
            with closing(usual.connected_by(connect)) if connect else nullcontext(usual) as client:
                replicas.guarded(f"setup= on {node}", partial(client.invoke, setup, []))
                if connect:
                    replicas.guarded(f"the commit of setup= on {node}", partial(client.invoke, _commit))
        except (Refused, Indeterminate) as error:
            errors.append(str(error))
            return False
        return True

    if not check.timing.poll("setup=", lambda: any(map(is_done_on, check.store.writers))):
        raise _mistake("setup= has failed on every node", errors[-1])


def _commit(connection: Any) -> None:
    """Commit what `setup` has left open on a DB-API connection, because closing that would roll it back."""
    if hasattr(type(connection), "commit"):  # A client of MongoDB takes any attribute for a database.
        connection.commit()


def try_functions(check: Check, leadership: Leadership) -> None:
    """Write, read and delete without a fault, and learn which nodes accept writes. Raises ValueError."""
    check.contents.begin(check.look())
    written = _write_through_each_node(check)
    if not (check.course.do_all_accept_writes or check.store.do_followers_refuse):
        _note_refusals(check, list(written), leadership)
    node, key = next(iter(written.items()))
    _read_back(check.client, node, key)

    unused = check.client.keys.new(Story("first-delete", is_new=True))
    if (found := _perform_with_retries(check.client, node, Call(f="read", key=unused))) is not None:
        raise _mistake(f"the unused key {unused!r} reads as {found!r}; return None for a missing key")
    _perform_with_retries(check.client, node, change_of(unused, check.client.keys.first_values[unused]))
    await_changes(check)
    _perform_with_retries(check.client, node, change_of(unused, None))
    await_changes(check)


def _write_through_each_node(check: Check) -> dict[str, str]:
    """Find out which nodes accept writes, and return the key that each of those has accepted."""
    probe, writers, timing = WriteProbe(check.client), check.store.writers, check.timing
    probe.await_all(writers, timing.for_real_s, is_one_enough=check.store.do_followers_refuse)
    # Nodes that are still looking for each other give no definite refusal, unlike a wrong route.
    if not probe.accepted and Kind.INFO in probe.last_outcomes.values():
        probe.await_all(writers, timing.within_real_s, is_one_enough=True)
        probe.await_all(writers, 0, is_one_enough=False)  # The first ones may have been tried just too early.
    if not probe.accepted:
        error = check.client.replicas.errors[writers[0]]
        raise _mistake(f"no node takes a write without any fault; {_REMEDIES['write']}", error)
    check.course.do_all_accept_writes = not probe.refusing
    return probe.accepted


def _note_refusals(check: Check, accepting: list[str], leadership: Leadership) -> None:
    """Name the writers that refuse without a fault, unless they follow a known leader."""
    # For followers, the advice to pass `nodes=` would keep a failover from being tested.
    leader = leadership.leader(check.store.nodes)
    if leader is None or accepting != [leader.name]:
        refusing = [name for name in check.store.writers if name not in accepting]
        check.verdict.note_fact(
            f"{join_words(refusing)} took no write even without a fault; if that never changes, pass "
            f"nodes={accepting!r}, and if the nodes elect a leader, give their program leader="
        )


def _read_back(client: StoreClient, node: str, key: str) -> None:
    """Raise ValueError unless a node returns the value that it has accepted, if only after a while."""
    read = Call(f="read", key=key)
    client.timing.poll("a write to show", lambda: _perform_with_retries(client, node, read) is not None)
    # An earlier attempt with an unknown outcome may have taken effect too.
    sent = [write.value for write in client.history.subhistory(key) if write.f == "write"]
    if (found := _perform_with_retries(client, node, read)) not in sent:
        written, read_back = describe_value(client.keys.first_values[key]), describe_value(frozen(found))
        raise _mistake(
            f"{node} took the write of {written} to {key!r} without any fault, but a read returns "
            f"{read_back}; the route or read= has to return the value as it was written"
        )


def _perform_with_retries(client: StoreClient, node: str, call: Call) -> object:
    """Return the result of an operation. Raises ValueError if it keeps failing for `for_s`."""
    results: list[Any] = []

    def succeeds() -> bool:
        nonlocal call
        if results and call.f == "write":
            call = change_of(call.key, client.keys.renewed(call.key, str(call.value)))
        kind, result = client.replicas.perform(node, call)
        results.append(result)
        return kind is Kind.OK

    if not client.timing.poll(f"a {call.f} on {node}", succeeds, client.timing.for_real_s) and not succeeds():
        raise _mistake(f"a {call.f} fails without any fault; {_REMEDIES[call.f]}", results[-1])
    return results[-1]


def _mistake(problem: str, error: str | None = None) -> ValueError:
    detail = f" ({excerpt(' '.join(error.split()), _ERROR_CHARS_MAX)})" if error else ""
    return ValueError(f"{CALL}: {problem}{detail}")
