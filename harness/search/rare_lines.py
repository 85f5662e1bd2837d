"""The part of `cutheal explore` that starts faults at log lines which it has rarely seen.

A rare line marks a rare state, such as an election or a snapshot transfer, which a timed fault hits only by
luck. The search repeats the schedule under which it saw the line, and adds an `on-log` fault for that line.

The trigger uses only the kinds of faults that the test allows. With `--faults on-log` alone, the timed faults
are those of the test. Triggers depend on the logs of earlier runs, so `--seed N --faults on-log` does not
always generate the same schedules. `replay` does not count a run in which the line is never logged, and
`minimize` writes the triggers as calls of `cluster.on_log()`.
"""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from random import Random

from msgspec.structs import replace

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.cluster.reuse.age import with_optional_triggers
from cutheal.harness.faults.catalog import AtLogLine, CorruptFiles, LogAction
from cutheal.harness.faults.schedule import MIXES, Schedule, SchedulePlan
from cutheal.harness.faults.scheduled import never_started, scheduled
from cutheal.harness.search.run_protocol import RunOutcome, RunReport

ON_LOG = "on-log"
"""The name that selects this strategy in `--faults`."""

DEFAULT_SHARE = 1 / 3
"""The share of schedules that get a trigger."""

DEFAULT_DELAY_SCHEDULES = 30
"""How many schedules come before the first trigger. Timed faults find common bugs sooner by themselves."""

SELECTED_SHARE = 2 / 3
"""The same if `--faults` names the strategy. The other schedules are needed to discover lines."""

RARE_COUNT_MAX = 20
"""A phrase that one run logs more often than this is routine."""

PHRASES_PER_RUN_MAX = 300

SHORT_KILL_FRACTION = 0.1
"""Half of the kills last only this fraction of the dwell time, so that the node returns to the same state."""

_PHRASE = re.compile(r"\b[A-Za-z]{1,40}(?:[ _][A-Za-z]{1,40}){1,7}\b")
"""Two to eight words without digits. A phrase needs no escaping, and is the same in the next run."""


def count_rare_phrases(texts: Iterable[str]) -> dict[str, int]:
    """Return how often each rare phrase occurs in some logs. Numbers and punctuation end a phrase."""
    counts = Counter(phrase for text in texts for phrase in _PHRASE.findall(text))
    rare = sorted((count, phrase) for phrase, count in counts.items() if count <= RARE_COUNT_MAX)
    return {phrase: count for count, phrase in rare[:PHRASES_PER_RUN_MAX]}


@dataclass(slots=True)
class _Phrase:
    """What the search knows about a phrase."""

    text: str
    last_run: RunReport
    runs: int = 0
    total_count: int = 0
    attempts: int = 0


class RareLineSearch:
    """Learns phrases from finished runs, and replaces some requests with ones that wait for such a phrase.

    Args:
        seed: The seed for all random choices.
        share: The fraction of requests to replace. With 0, the search changes nothing.
        delay_schedules: How many requests at the start are never replaced.
    """

    def __init__(self, seed: int, share: float, delay_schedules: int = 0) -> None:
        self._random = Random(f"{seed} {ON_LOG}")
        self._share = share
        self._delay_schedules = delay_schedules
        self._phrases: dict[str, _Phrase] = {}

    def learn(self, run: RunReport) -> None:
        """Remember the rare phrases of a run, unless no trigger can be added to its schedules."""
        if not self._share or run.outcome is not RunOutcome.PASSED or not _open_blocks(run):
            return
        for text, count in run.rare_phrases.items():
            phrase = self._phrases.setdefault(text, _Phrase(text, run))
            phrase.last_run = run
            phrase.runs += 1
            phrase.total_count += count

    def mix_into(self, requests: Iterable[RunRequest]) -> Iterator[RunRequest]:
        """Yield the requests lazily, with some of their schedules replaced."""
        for number, request in enumerate(requests):
            if number >= self._delay_schedules and self._phrases and self._random.random() < self._share:
                yield replace(request, schedules=self._schedules_for(self._choose_phrase()), seed=None)
            elif request.schedules:  # A mutation may inherit a trigger, but not the faults that led to it.
                yield replace(request, schedules=with_optional_triggers(request.schedules))
            else:
                yield request

    def _choose_phrase(self) -> _Phrase:
        """Prefer rare phrases. Those that always come together, such as a banner's, count as one."""
        by_counts: dict[tuple[int, int], list[_Phrase]] = defaultdict(list)
        for phrase in self._phrases.values():
            by_counts[phrase.runs, phrase.total_count].append(phrase)
        weights = [1 / math.sqrt(total_count) for _, total_count in by_counts]
        [group] = self._random.choices(list(by_counts.values()), weights)
        fewest_attempts = min(phrase.attempts for phrase in group)
        chosen = self._random.choice([phrase for phrase in group if phrase.attempts == fewest_attempts])
        chosen.attempts += 1
        return chosen

    def _schedules_for(self, phrase: _Phrase) -> tuple[Schedule, ...]:
        """Return the schedules of the last run that logged a phrase, with a trigger for it."""
        run = phrase.last_run
        block = self._random.choice(_open_blocks(run))
        schedule, plan = run.played[block], run.plans[block]
        action = self._random.choice(_actions(plan))
        is_short = action == "kill" and self._random.choice((True, False))
        lasts_s = plan.dwell_s * (SHORT_KILL_FRACTION if is_short else self._random.uniform(1, 2))
        fault = AtLogLine(
            pattern=phrase.text,
            action=action,
            after=self._random.randrange(run.rare_phrases[phrase.text]),
            lasts_s=max(0.1, round(lasts_s, 1)),
        )
        trigger = scheduled(fault, at_s=0, for_s=schedule.for_s)
        # The phrase may be due to the last trigger that started in that run. Older ones would only pile up.
        timed = [entry for entry in schedule.faults if entry.fault_type is not AtLogLine]
        started = [entry for entry in schedule.faults if entry not in timed and not never_started(entry)]
        schedules = list(run.played)
        schedules[block] = replace(schedule, faults=(*started[-1:], trigger, *timed), seed=None)
        return with_optional_triggers(schedules)


def _open_blocks(run: RunReport) -> list[int]:
    """Return the blocks that can take a trigger.

    A trigger could leave no majority, and would keep a corrupted node down until the end of the block.
    """
    return [
        block
        for block, (schedule, plan) in enumerate(zip(run.played, run.plans, strict=True))
        if _actions(plan)
        and not plan.quorum
        and all(entry.fault_type is not CorruptFiles for entry in schedule.faults)
    ]


def _actions(plan: SchedulePlan) -> Sequence[LogAction]:
    """Return what a trigger may do. A test that asks only for partitions may not survive a kill."""
    network_kinds = {*MIXES["network"], "isolate-leader"}
    is_allowed: dict[LogAction, bool] = {
        "kill": any("kill" in kind for kind in plan.faults),
        "pause": any("pause" in kind for kind in plan.faults),
        "isolate": len(plan.nodes) > 1 and not plan.groups and not network_kinds.isdisjoint(plan.faults),
    }
    return [action for action, allowed in is_allowed.items() if allowed]
