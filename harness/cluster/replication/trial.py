"""Tries the test's functions before any fault, so that a mistake in them is not blamed on the store."""

from collections.abc import Callable
from functools import partial

from cutheal.excerpt import excerpt, join_words
from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.checkers.operation import frozen
from cutheal.harness.cluster.replication.player import change_of
from cutheal.harness.cluster.replication.setting import CALL, Setting
from cutheal.harness.cluster.replication.stage import WITHOUT_FAULT, Stage
from cutheal.harness.cluster.replication.stories import PROBE, Case, Story
from cutheal.harness.workload.workload import Indeterminate, Refused

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_ERROR_CHARS_MAX = 240

_REMEDIES = {
    "write": "check the route or write=",
    "delete": "check the route or delete=",
    "read": "check the route or read=, which has to return None for a missing key",
}


def set_up(setting: Setting, setup: Callable[..., object]) -> None:
    """Call the store's `setup` on the first node that takes it. The keys are not known yet."""
    replicas, errors = setting.replicas, []

    def is_done_on(node: str) -> bool:
        try:
            replicas.guarded(f"setup= on {node}", partial(replicas.clients[node].invoke, setup, []))
        except (Refused, Indeterminate) as error:
            errors.append(str(error))
            return False
        return True

    if not setting.happens("setup=", lambda: any(map(is_done_on, setting.writers)), setting.within_real_s):
        raise _mistake("setup= has failed on every node", errors[-1])


def try_functions(stage: Stage) -> None:
    """Write, read and delete without a fault, and learn which nodes take writes."""
    setting = stage.setting
    written = _write_through_each_node(stage)
    node, case = next(iter(written.items()))
    _read_back(setting, node, case)

    doomed = setting.cases.new(Story("first-delete", is_new=True))
    if (found := _insist(setting, node, Call(f="read", key=doomed.key))) is not None:
        raise _mistake(f"the unused key {doomed.key!r} reads as {found!r}; return None for a missing key")
    _insist(setting, node, change_of(doomed.key, doomed.first_value))

    if len(setting.writers) > 1:
        excuse = f"If only some nodes are meant to take writes, name them, as in nodes=[{node!r}]."
        stage.moment = WITHOUT_FAULT._replace(excuse=excuse)
    stage.settle(holds=False)
    stage.moment = WITHOUT_FAULT
    _insist(setting, node, change_of(doomed.key, None))
    stage.settle(holds=False)


def _write_through_each_node(stage: Stage) -> dict[str, Case]:
    setting = stage.setting
    refusing = {name: setting.cases.new(PROBE) for name in setting.writers}
    written: dict[str, Case] = {}
    outcomes: set[Kind] = set()

    def have_all_written() -> bool:
        outcomes.clear()
        for name, case in list(refusing.items()):
            kind, _ = setting.replicas.perform(name, change_of(case.key, case.first_value))
            outcomes.add(kind)
            if kind is Kind.OK:
                written[name] = refusing.pop(name)
        return not refusing

    setting.happens("all nodes to take writes", have_all_written, setting.for_real_s)
    if not written and Kind.INFO in outcomes:  # The nodes may still be looking for each other.
        setting.happens("a node to take writes", lambda: have_all_written() or written, setting.within_real_s)
        have_all_written()
    if not written:
        error = setting.replicas.errors[setting.writers[0]]
        raise _mistake(f"no node takes a write without any fault; {_REMEDIES['write']}", error)
    if refusing:
        stage.do_all_take_writes = False
        setting.note(
            f"{join_words(list(refusing))} took no write even without a fault; if that never changes, pass "
            f"nodes={list(written)!r}"
        )
    return written


def _read_back(setting: Setting, node: str, case: Case) -> None:
    """A node that forwards writes may show them late, but it never shows another value."""
    read = Call(f="read", key=case.key)
    setting.happens(
        "a write to show", lambda: _insist(setting, node, read) is not None, setting.within_real_s
    )
    if (found := _insist(setting, node, read)) != case.first_value:
        written, read_back = describe_value(case.first_value), describe_value(frozen(found))
        raise _mistake(
            f"{node} took the write of {written} to {case.key!r} without any fault, but a read returns "
            f"{read_back}; the route or read= has to return the value as it was written"
        )


def _insist(setting: Setting, node: str, call: Call) -> object:
    """Return the result of an operation on a node that has just taken a write."""
    results = []

    def succeeds() -> bool:
        kind, result = setting.replicas.perform(node, call)
        results.append(result)
        return kind is Kind.OK

    if not setting.happens(f"a {call.f} on {node}", succeeds, setting.for_real_s) and not succeeds():
        raise _mistake(f"a {call.f} fails without any fault; {_REMEDIES[call.f]}", results[-1])
    return results[-1]


def _mistake(problem: str, error: str | None = None) -> ValueError:
    detail = f" ({excerpt(' '.join(error.split()), _ERROR_CHARS_MAX)})" if error else ""
    return ValueError(f"{CALL}: {problem}{detail}")
