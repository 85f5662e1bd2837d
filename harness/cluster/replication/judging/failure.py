"""The message of a failed replication check: what went wrong, and the stories that show it."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, groupby
from textwrap import wrap

from cutheal.harness.checkers import Anomaly, Finding, Operation, Value
from cutheal.harness.checkers.eventual.checker import describe_ending, describe_problems, describe_value
from cutheal.harness.checkers.eventual.excuses import excuses_for
from cutheal.harness.checkers.eventual.key_timeline import narrate
from cutheal.harness.checkers.eventual.legal_values import ChangeOrder, Circumstances
from cutheal.harness.checkers.formatting import abbreviate, explain_first
from cutheal.harness.checkers.grouping import final_reads, group_map_operations, successful
from cutheal.harness.checkers.history import History
from cutheal.harness.cluster.checks.known_losses import explain_losses, is_loss
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.judging.suspects import NO_SUSPECTS, Suspects, quote_logs
from cutheal.harness.cluster.replication.rules.stories import LOAD_STORIES, PROBE
from cutheal.harness.cluster.replication.store.checked_store import CALL
from cutheal.outcomes.failure_facts import with_facts
from cutheal.output.excerpt import LINE_CHARS_MAX, WRAP_COLUMNS, excerpt, pluralize

STORIES_TOLD = 3
"""For each kind of finding, so many stories are told in full. The others are named."""

PHRASES_MAX = 30
_COLUMNS = WRAP_COLUMNS - len("E       ")

_LOSS_EVENTS = {
    Event.CRASHED: ("restart",),
    Event.POWER_LOST: ("restart", "power_loss"),
    Event.WRITE_TORN: ("restart", "power_loss"),
    Event.CUT_OFF: ("partition",),
    Event.SPLIT_EVENLY: ("partition",),
    Event.FAR_BEHIND: ("backlog",),
    Event.SYNC_FAILED: ("failed_sync",),
    Event.RESTARTED_AFTER_REST: ("failed_sync",),
}
"""After these events, the entries of a system's `known_losses` explain any failure, and not only a loss."""


def failure_with_lines(
    check: Check,
    problem: str,
    details: Iterable[str],
    *remarks: str,
    key: str | None = None,
    suspects: Suspects = NO_SUSPECTS,
) -> AssertionError:
    """Return a failure that the model has no finding for. `key` names the key that it concerns, if any."""
    headline = f"{suspects.preamble}{problem} {check.course.moment}"
    body = [*indented_details(details), *(f"  {remark}" for remark in remarks), *quote_logs(check, suspects)]
    return _failure(check, headline, [headline, *body], [key] if key else [])


def failure_with_stories(
    check: Check,
    history: History,
    findings: Sequence[Finding],
    suspects: Suspects,
    *,
    do_contents_differ: bool,
) -> AssertionError:
    """Return a failure with one paragraph for each kind of finding. The findings must be sorted by kind.

    If the system's design explains the loss, that explanation is the only advice. Otherwise each paragraph
    names the arguments that would excuse its findings, and advice on `nodes=` follows.
    """
    choice = check.store.choice
    subhistories = group_map_operations(history.operations)
    problems = describe_problems(findings, history)
    headline = f"{suspects.preamble}{problems[findings[0].kind].capitalize()} {check.course.moment}"
    known_losses = _known_losses(check, history, findings)
    is_explained = bool(known_losses) and all(map(is_loss, findings))
    lines: list[str] = []
    for kind, group in groupby(findings, lambda finding: finding.kind):
        of_kind = list(group)
        problem = f"Also, {problems[kind]}" if lines else headline
        lines.append(f"{problem} ({len(of_kind)} of {pluralize(len(check.client.keys.stories), 'key')})")
        if len(lines) == 1:
            lines += quote_logs(check, suspects)
        lines += _tell_stories(check, history, [str(finding.key) for finding in of_kind])
        if kind is Anomaly.DIVERGED:
            lines += _paragraph(_explain_divergence(check, do_contents_differ=do_contents_differ))
        if not is_explained:
            for excuse in excuses_for(of_kind, history, others=findings, guaranteed=choice.guaranteed):
                lines += _paragraph(excuse)
    if not is_explained and _fails_only_with_deletes(findings, subhistories):
        lines.append("  Keys that were only written are correct.")
    on_nodes = chain(
        _only_some_nodes_replicate(check, history, subhistories), _primary_stays_empty(check, history)
    )
    # A system's own client already knows which nodes take writes.
    for excuse in chain(known_losses, () if is_explained or choice.uses_declared_client else on_nodes):
        lines += _paragraph(excuse)
    return _failure(check, headline, lines, [str(finding.key) for finding in findings])


def indented_details(details: Iterable[str]) -> list[str]:
    """Return the first few of some lines, shortened and indented, and a count of the others."""
    return [f"  {line}" for line in explain_first(list(details), lambda line: excerpt(line, LINE_CHARS_MAX))]


def describe_shown(shown_by_key: Mapping[str, Mapping[str, Value]]) -> list[str]:
    """Return a line for each key, with what each node has shown."""
    lines = []
    for key, shown in shown_by_key.items():
        clauses = [f"{node} has {describe_value(value)}" for node, value in shown.items()]
        lines.append(f"{key}: {'; '.join(clauses) or 'no node responds'}")
    return lines


def explain_moment(check: Check) -> list[str]:
    """Return the system's own explanations for any failure at this moment, such as an unsafe setting."""
    losses = check.store.choice.known_losses
    events = _LOSS_EVENTS.get(check.course.moment.event, ())
    return list(dict.fromkeys(losses[event] for event in events if event in losses))


def explain_broken_node(check: Check, error: Exception) -> None:
    """Complete the error of a node that exits or does not start. Other failures already have these texts."""
    if not check.verdict.failure:
        check.verdict.failure = f"A node does not work {check.course.moment}"
        for text in explain_moment(check):
            error.add_note(text)


def explanation_lines(check: Check) -> list[str]:
    """Return the texts of `explain_moment` as paragraphs of a failure."""
    return [line for explanation in explain_moment(check) for line in _paragraph(explanation)]


def _known_losses(check: Check, history: History, findings: Sequence[Finding]) -> list[str]:
    """Return the system's own explanations for lost changes, for the events that this check has had."""
    losses = check.store.choice.known_losses
    has_failed_over = bool(losses) and check.store.parts.leaders.has_changed_since(check.timing.began)
    texts = explain_losses(losses, findings, history, has_failed_over=has_failed_over)
    return [text for text in texts if text not in explain_moment(check)]


def _failure(check: Check, problem: str, lines: list[str], keys: Sequence[str]) -> AssertionError:
    """Record a failure in the verdict, and return its error, which ends with a call that repeats it."""
    scenario = check.verdict.result.scenario
    check.verdict.failure = problem
    lines += explanation_lines(check)
    if check.course.moment.event is Event.EMPTIED_NEAR_STALE_NODE and check.store.refills is None:
        lines += _paragraph(
            "If the nodes vote, an empty one and an outdated one are a majority. If your store leaves it to "
            "an operator to prevent that, pass refills=False for this scenario."
        )
    if check.verdict.has_scenario_passed:
        lines += _paragraph(
            f'The scenario "{scenario}" itself had passed. This is {check.timing.progress.step}, '
            "which follows every scenario."
        )
    failing = (check.client.keys.stories[key] for key in keys)
    if stories := check.client.keys.select(story for story in failing if story not in LOAD_STORIES):
        arguments = [*check.store.arguments, f'stories=["{stories[0].name}"]']
        lines += ["  To play only one failing story:", f"    cluster.{CALL}({', '.join(arguments)})"]
    return with_facts(AssertionError("\n".join(lines)), headline=lines[0], key=next(iter(keys), None))


def _tell_stories(check: Check, history: History, keys: Sequence[str]) -> Iterator[str]:
    """Yield the lines for the first key of each story."""
    keys_by_story: dict[str, str] = {}
    for key in keys:
        keys_by_story.setdefault(check.client.keys.stories[key].name, key)
    for key in list(keys_by_story.values())[:STORIES_TOLD]:
        subhistory = check.client.history.subhistory(key)
        yield from _tell(history, subhistory)
        if skipped := check.client.keys.skipped.get(key):
            yield f"      {skipped}"
        legal = ChangeOrder(subhistory, Circumstances.of(history)).legal_values()
        yield f"      {describe_ending(legal, final_reads(subhistory))}"
    if untold := list(keys_by_story)[STORIES_TOLD:]:
        yield from _paragraph(f"These stories fail in the same way: {', '.join(untold)}.")


def _explain_divergence(check: Check, *, do_contents_differ: bool) -> str:
    """Return the advice for nodes whose reads differ."""
    contents, timing = check.contents, check.timing
    has_left_out_entries = contents.filter.ignored or contents.filter.uncompared
    if do_contents_differ or has_left_out_entries or not contents.reflect_changes:
        return (
            f"The nodes had {timing.format_timeout(timing.within_real_s)} to agree; within_s= changes that."
        )
    return (
        "data= is equal on all nodes, and only the reads differ. Either a read uses a cache or an index that "
        "data= does not, or several records have this key, and read= has to choose the same on every node."
    )


def _only_some_nodes_replicate(
    check: Check, history: History, subhistories: Mapping[Value, Sequence[Operation]]
) -> Iterator[str]:
    """Yield advice if, before any fault, only the writes of some nodes have reached all others."""
    if check.verdict.result.sent or history.faults:
        return
    have_arrived = {}
    for key, story in check.client.keys.stories.items():
        for write in successful(subhistories.get(key, ()), "write") if story is PROBE else ():
            finals = {read.result for read in final_reads(subhistories[key]).values()}
            have_arrived[write.node] = finals == {write.value}
    if set(have_arrived.values()) == {True, False}:
        good = [node for node, has_arrived in have_arrived.items() if has_arrived]
        yield f"If only some nodes are meant to take writes, name them, as in nodes={good!r}."


def _primary_stays_empty(check: Check, history: History) -> Iterator[str]:
    """Yield advice if the first node has lost its data last, and has none of the earlier values back."""
    name = check.store.writers[0]
    if len(check.store.writers) == 1 or not history.losses or history.losses[-1].node != name:
        return
    shown = []
    for key in check.agreed.with_values(check.agreed.values):
        subhistory = check.client.history.subhistory(key)
        is_unchanged = check.client.history.change_counts[key] == check.agreed.change_counts[key]
        if is_unchanged and subhistory[0].invoked_ns < history.losses[-1].time_ns:
            shown += [read.result for node, read in final_reads(subhistory).items() if node == name]
    if set(shown) == {None}:
        yield f"If {name} is a primary that cannot refill itself, pass nodes=[{name!r}]."


def _paragraph(text: str) -> list[str]:
    return wrap(text, _COLUMNS, initial_indent="  ", subsequent_indent="    ", break_on_hyphens=False)


def _tell(history: History, subhistory: Sequence[Operation]) -> Iterator[str]:
    """Yield the lines of one key's story. A line never breaks inside a phrase."""
    phrases = narrate(history, subhistory)
    if len(phrases) > PHRASES_MAX:
        phrases[PHRASES_MAX // 2 : -PHRASES_MAX // 2] = ["..."]
    line = f"  {abbreviate(subhistory[0].key)}:"
    for phrase in phrases:
        if len(f"{line}   {phrase}") > _COLUMNS:
            yield line
            line = "   "
        line += f"   {phrase}"
    yield line


def _fails_only_with_deletes(
    findings: Sequence[Finding], subhistories: Mapping[Value, Sequence[Operation]]
) -> bool:
    """Return whether some keys were never deleted, and none of those has a finding."""
    only_written = {
        key
        for key, subhistory in subhistories.items()
        if final_reads(subhistory) and {operation.f for operation in subhistory} == {"write", "read"}
    }
    return bool(only_written) and only_written.isdisjoint(finding.key for finding in findings)
