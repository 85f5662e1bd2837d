"""Waits until the nodes agree on legal values and keep doing so, and fails the check otherwise.

A key is read on every node if it has been changed since the nodes last agreed on it. Any other key is read
again after a fault, unless the nodes' own contents prove that it has not changed.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers import Outcome, Value, Verdict, require
from cutheal.harness.checkers.eventual.checker import check_eventual, describe_value
from cutheal.harness.checkers.eventual.legal_values import ChangeOrder, Circumstances
from cutheal.harness.checkers.formatting import abbreviate
from cutheal.harness.checkers.models import value_written
from cutheal.harness.cluster.logged_warnings import new_warnings
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.judging.failure import (
    describe_shown,
    failure_with_lines,
    failure_with_stories,
)
from cutheal.harness.cluster.replication.judging.rejoin import await_return
from cutheal.harness.cluster.replication.judging.suspects import Suspects, find_stuck
from cutheal.harness.cluster.replication.store.checked_store import CALL
from cutheal.harness.cluster.replication.store.data_files import has_data_files
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

HOLD_PER_FAULT = 1 / 3
"""The nodes have to keep agreeing for this fraction of `for_s`, or for all of it once they have relapsed."""

_CHANGED = (
    "a value on which all nodes had agreed changed without a write; only expiry or a late message would "
    "excuse that"
)

LegalValues = Callable[[str], Sequence[Value]]
"""Returns the values that the model "eventual" allows a key to have."""

Reads = dict[str, Sequence[str]]
"""For each key, the nodes on which it has to be read."""


def await_changes(check: Check) -> None:
    """Wait until the changes since the last agreement, which met no fault, have reached every node."""
    _await_agreement(check, _begin_wait(check), lambda: _everywhere(check, _changed_keys(check)))


def await_all_keys(check: Check) -> None:
    """Wait until every node shows a legal value for every key, even for one that was never written."""
    _await_agreement(check, _begin_wait(check), lambda: _everywhere(check, check.client.keys.stories))


def await_recovery(check: Check, *, holds: bool = True, reads_bulk: bool = False) -> None:
    """Wait until all nodes are back from a fault, and agree.

    With `holds`, they have to stay so. With `reads_bulk`, restarted nodes have to show even a backlog's keys.
    """
    restarted, check.course.restarted = check.course.restarted, []
    await_return(check, restarted)
    legal = _begin_wait(check)
    if all(node in restarted for node in check.store.nodes):
        _require_data(check, legal)

    # A node that has restarted has to show its values again, or a later loss of data would excuse them.
    names = list(dict.fromkeys(node.name for node in restarted))
    keys = check.client.keys.stories if reads_bulk else check.client.keys.without_bulk()
    on_restarted: Reads = dict.fromkeys(check.agreed.with_values(keys) if names else (), names)
    # A key that is in both plans is read everywhere, because the right side of `|` wins.
    _await_agreement(check, legal, lambda: on_restarted | _everywhere(check, _doubtful_keys(check)))
    check.course.wiped = []
    if holds:
        _hold(check, legal, is_final=False)


def await_final_agreement(check: Check) -> None:
    """Read every key on every node as final reads, so that the history alone gives the same verdict."""
    legal = _begin_wait(check)

    def read_all() -> None:
        _await_agreement(check, legal, lambda: _everywhere(check, check.client.keys.stories), is_final=True)

    read_all()
    _hold(check, legal, is_final=True)
    if check_eventual(check.client.history.snapshot()).verdict is not Verdict.YES:
        read_all()  # A read has failed during the hold.
        require(check_eventual(check.client.history.snapshot()))
    check.store.parts.waits.check_alive_now()


def _begin_wait(check: Check) -> LegalValues:
    """Begin a wait, and return the legal values. They are cached, because nothing changes a key meanwhile."""
    check.begin_wait()
    circumstances = Circumstances.of(check.client.history.snapshot())
    return cache(lambda key: ChangeOrder(check.client.history.subhistory(key), circumstances).legal_values())


def _changed_keys(check: Check) -> list[str]:
    """Return the keys that have been sent a change since the nodes last agreed on them."""
    counts, agreed_counts = check.client.history.change_counts, check.agreed.change_counts
    return [key for key in check.client.keys.stories if counts[key] > agreed_counts.get(key, 0)]


def _doubtful_keys(check: Check) -> list[str]:
    """Return the keys that have been sent a change, or that a fault may have damaged."""
    agreed, contents = check.agreed, check.contents
    # The many keys of a backlog are too costly to read each time, unless the contents single some out.
    watched = agreed.values if contents.entries_by_key else check.client.keys.without_bulk()
    unproved = [
        key for key in watched if key in agreed.values and not agreed.is_proved_unchanged(key, contents)
    ]
    return [*_changed_keys(check), *unproved]


def _everywhere(check: Check, keys: Iterable[str]) -> Reads:
    return dict.fromkeys(keys, check.store.names)


def _await_agreement(
    check: Check, legal: LegalValues, plan: Callable[[], Reads], *, is_final: bool = False
) -> None:
    """Wait until the nodes' contents agree, and the reads of a plan then return the same legal values.

    The plan is made only once the contents agree, because it depends on them.
    """
    pending: Reads | None = None  # After the first reads, it has the keys on which the nodes still differ.
    last_seen: list[str] = []

    def have_agreed() -> bool:
        nonlocal pending
        last_seen[:] = check.refresh_contents().problems()
        if last_seen:
            return False
        reads = plan() if pending is None else pending
        unsettled = _read(check, legal, reads, is_final=is_final)
        pending = _everywhere(check, unsettled)
        last_seen[:] = describe_shown(unsettled)
        return not pending

    if not check.timing.poll("the nodes to agree", have_agreed, last_seen=last_seen):
        fail_unless_correct(check, check.contents.problems())
    check.agreed.at = monotonic()


def _hold(check: Check, legal: LegalValues, *, is_final: bool) -> None:
    """Require that the nodes keep agreeing for a while.

    A late message may make them differ again. That is only a fact if they then agree for longer. If they are
    still relapsing after `within_s`, the check fails.
    """
    deadline = monotonic() + check.timing.within_real_s
    relapse: list[str] = []

    def plan() -> Reads:
        return _everywhere(check, _doubtful_keys(check))

    def differ_again() -> bool:
        relapse[:] = check.refresh_contents().differences()
        if not relapse:
            unsettled = _read(check, legal, plan(), is_final=is_final)
            wrong = {key: shown for key, shown in unsettled.items() if not _is_right(shown, legal(key))}
            relapse[:] = describe_shown(wrong)
        return bool(relapse)

    hold_real_s, has_relapsed = HOLD_PER_FAULT * check.timing.for_real_s, False
    while check.timing.poll("the agreement to last", differ_again, hold_real_s):
        if has_relapsed and monotonic() > deadline:
            fail_unless_correct(check, relapse, problem="The nodes agree only for moments")
        _await_agreement(check, legal, plan, is_final=is_final)
        check.verdict.note_fact(
            f"the nodes agreed {check.course.moment}, but then differed again for a while"
        )
        hold_real_s, has_relapsed = check.timing.for_real_s, True
    # One missing response is no relapse, but a node must not pass the hold by staying silent.
    if check.contents.last_look.state_problems:
        _await_agreement(check, legal, plan, is_final=is_final)


def _read(check: Check, legal: LegalValues, reads: Reads, *, is_final: bool) -> dict[str, dict[str, Value]]:
    """Read keys, and note each agreement. Return what the nodes have shown for the other keys."""
    keys_by_nodes = defaultdict(list)
    for key, nodes in reads.items():
        keys_by_nodes[tuple(nodes)].append(key)
    unsettled = {}
    for nodes, keys in keys_by_nodes.items():
        for key, shown in check.client.replicas.read(keys, nodes, is_final=is_final).items():
            value = next(iter(shown.values()), None)
            # A read on only some nodes can confirm the agreed value, but cannot establish another.
            is_everywhere = len(nodes) == len(check.store.nodes)
            expected = legal(key) if is_everywhere else [check.agreed.values.get(key)]
            if len(shown) < len(nodes) or not _is_right(shown, expected):
                unsettled[key] = shown
                continue
            value = _account_for_value(check, key, value, is_final=is_final)
            check.agreed.note(key, value, check.client.history.change_counts[key], check.contents)
    return unsettled


def _account_for_value(check: Check, key: str, value: Value, *, is_final: bool) -> Value:
    """Return the legal value that the nodes agree on. It is a violation if nothing accounts for a new one."""
    agreed, count = check.agreed, check.client.history.change_counts[key]
    if agreed.change_counts.get(key) != count:
        return value  # A change since the last agreement explains it.
    if (earlier := agreed.values[key]) == value:
        return value
    changes = check.client.changes_of(key)
    # A change with an unknown outcome may take effect at any time, or show while a log is being replayed.
    if any(change.outcome is Outcome.INFO and value_written(change) == value for change in changes):
        agreed.displaced.add((key, count, earlier))
        return value
    is_restored = (key, count, value) in agreed.displaced  # Such a change had replaced this value.
    if is_restored or _CHANGED in check.verdict.observed:  # One report is enough, and each costs a wait.
        return value

    def is_back() -> bool:
        shown = check.client.replicas.read([key], is_final=is_final)[key]
        return shown == dict.fromkeys(check.store.names, earlier)

    if check.timing.poll(f"{key} to have its agreed value again", is_back):
        return earlier
    change = f"{abbreviate(key)} went from {describe_value(earlier)} to {describe_value(value)}"
    check.verdict.observe(Case.CHANGED_DATA, _CHANGED, f"{change} {check.course.moment}")
    return value


def _is_right(shown: Mapping[str, Value], legal: Sequence[Value]) -> bool:
    """Return whether the nodes that have responded show one legal value."""
    values = set(shown.values())
    return len(values) <= 1 and values <= set(legal)


def _require_data(check: Check, legal: LegalValues) -> None:
    """Raise ValueError if nodes that should be durable have all come back without any value."""
    if "durable" in check.store.choice.guaranteed:
        return  # The wait that follows reports lost writes, and names the setting.
    names, nodes, timing = check.store.names, check.store.nodes, check.timing
    expected = [key for key in check.client.keys.without_bulk() if None not in legal(key)]
    if check.refresh_contents().differences() or not expected:
        return  # Some node has data, and reads must not repair the others.

    def may_have_data() -> bool:
        return any(check.client.replicas.read([key])[key] != dict.fromkeys(names) for key in expected)

    # A node that has files may still be loading them.
    within_real_s = timing.within_real_s if any(map(has_data_files, nodes)) else timing.for_real_s
    if not timing.poll("the restarted nodes to show their data", may_have_data, within_real_s):
        problem = (
            f"{CALL}: {join_words(names)} started empty after a kill; if the store keeps its data only "
            "in memory, pass durable=False"
        )
        raise ValueError("\n".join([problem, *new_warnings(nodes, timing.began)]))


def fail_unless_correct(
    check: Check,
    differences: Sequence[str],
    suspects: Suspects | None = None,
    problem: str = "The nodes' own contents or states differ",
) -> None:
    """After a timeout, read all keys once more, and raise the most telling failure.

    The wait may have timed out on slow reads alone, so this returns if the contents agree, and every node has
    now returned a legal value for every key. The agreed values stay as they were, so the next wait reads the
    changed keys again.

    Args:
        check: The check.
        differences: How the nodes' own contents differ.
        suspects: The nodes whose logs the failure quotes. By default, they are those that are stuck.
        problem: The start of the failure if only the contents differ.
    """
    check.client.replicas.read(list(check.client.keys.stories), is_final=True)
    check.store.parts.waits.check_alive_now()
    history = check.client.history.snapshot()
    conclusion = check_eventual(history)
    if conclusion.verdict is Verdict.NO:
        suspects = suspects or find_stuck(check, history)
        raise failure_with_stories(
            check, history, conclusion.findings, suspects, do_contents_differ=bool(differences)
        )
    if errors := check.client.replicas.errors:
        problem = f"Reads fail on {join_words(list(errors))}"
        raise failure_with_lines(check, problem, errors.values(), suspects=Suspects(list(errors)))
    if differences:
        remarks = ["The last reads of a client were correct, but a read can hide or repair a difference."]
        if guessed := check.contents.guessed_problems():
            remarks += [
                f"cutheal has guessed that {abbreviate(guessed[0])} has to be equal on all nodes.",
                "It has no key of the check. If it is not meant to be replicated, leave it out of data=.",
            ]
        suspects = suspects or find_stuck(check, history)
        raise failure_with_lines(check, problem, differences, *remarks, suspects=suspects)
