"""The message of a failed replication check: what went wrong, and the stories that show it."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from textwrap import wrap
from typing import NamedTuple

from cutheal.excerpt import LINE_CHARS_MAX, WRAP_COLUMNS, excerpt, pluralize
from cutheal.failure_facts import with_facts
from cutheal.harness.checkers import Anomaly, Finding, Operation, Value
from cutheal.harness.checkers.eventual.checker import PROBLEMS, describe_ending
from cutheal.harness.checkers.eventual.excuses import excuses_for
from cutheal.harness.checkers.eventual.key_timeline import narrate
from cutheal.harness.checkers.eventual.legal_values import ChangeOrder, Circumstances
from cutheal.harness.checkers.formatting import abbreviate, explain_first
from cutheal.harness.checkers.grouping import final_reads, group_map_operations
from cutheal.harness.checkers.history import History
from cutheal.harness.cluster.replication.setting import Setting

STORIES_TOLD = 3
"""For each kind of finding, so many stories are told in full. The others are named."""

PHRASES_MAX = 30
_COLUMNS = WRAP_COLUMNS - len("E       ")


class Moment(NamedTuple):
    """A point of a check, such as "after s3 had been down for 3 s", and what may excuse a failure there."""

    when: str
    excuse: str | None = None


def failure_with_lines(problem: str, moment: Moment, details: Iterable[str], *remarks: str) -> AssertionError:
    """Return a failure that no key's story explains."""
    lines = [*explain_first(list(details), lambda line: excerpt(line, LINE_CHARS_MAX)), *remarks]
    return _failure([f"{problem} {moment.when}", *(f"  {line}" for line in lines)], moment)


def failure_with_stories(
    setting: Setting, history: History, findings: Sequence[Finding], moment: Moment, key_count: int
) -> AssertionError:
    """Return a failure with one paragraph for each kind of finding. They are sorted by kind."""
    subhistories = group_map_operations(history.operations)
    lines: list[str] = []
    for kind, group in groupby(findings, lambda finding: finding.kind):
        of_kind = list(group)
        share = f"{len(of_kind)} of {pluralize(key_count, 'key')}"
        problem = f"Also, {PROBLEMS[kind]}" if lines else f"{PROBLEMS[kind].capitalize()} {moment.when}"
        lines.append(f"{problem} ({share})")
        keys_by_story: dict[str, Value] = {}
        for finding in of_kind:
            keys_by_story.setdefault(setting.cases.by_key[str(finding.key)].story.name, finding.key)
        for key in list(keys_by_story.values())[:STORIES_TOLD]:
            lines += _tell(history, subhistories[key])
        if untold := list(keys_by_story)[STORIES_TOLD:]:
            lines += _paragraph(f"These stories fail in the same way: {', '.join(untold)}.")
        if kind is Anomaly.DIVERGED:
            waited = setting.format_duration(setting.within_real_s)
            lines.append(f"  The nodes had {waited} to agree; within_s= changes that.")
        lines += [f"  {excuse}" for excuse in excuses_for(of_kind, history)]
    if _fails_only_with_deletes(findings, subhistories):
        lines.append("  Keys that were only written are correct.")
    return _failure(lines, moment)


def _failure(lines: Sequence[str], moment: Moment) -> AssertionError:
    excuse = _paragraph(moment.excuse) if moment.excuse else []
    return with_facts(AssertionError("\n".join([*lines, *excuse])), headline=lines[0])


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
    legal = ChangeOrder(subhistory, Circumstances.of(history)).legal_values()
    yield f"      {describe_ending(legal, final_reads(subhistory))}"


def _fails_only_with_deletes(
    findings: Sequence[Finding], subhistories: Mapping[Value, Sequence[Operation]]
) -> bool:
    only_written = {
        key
        for key, subhistory in subhistories.items()
        if final_reads(subhistory) and {operation.f for operation in subhistory} == {"write", "read"}
    }
    return bool(only_written) and only_written.isdisjoint(finding.key for finding in findings)
