"""Novelty search over fault schedules, in the manner of a coverage-guided fuzzer.

We cannot measure the code coverage of an arbitrary system, so its output serves as a proxy. A run is novel
if a node logs a line, or a client gets an error, that no earlier run has produced, ignoring numbers. That
indicates a new state, such as an election, a snapshot transfer or a rejected vote. The schedules of novel
runs form a corpus, from which further schedules are derived by mutation.

If neither the test nor `--faults` names any kinds, and the program can be restarted, the schedules take
turns: one has the default kinds, one has only partitions, and one has only `all-kill` and `kill-often`.

A leader that is known from the logs or from `cp=True` is aimed at once a run has seen one, and until a fault
times out waiting for one. With `--seed`, such a leader is not aimed at. `--faults all` includes the faults on
the leader if the program has `leader=` or `cp=True`.
"""

import re
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import count
from pathlib import Path
from random import Random
from zlib import crc32

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from cutheal.harness.cluster.nemesis.run_request import UNMODIFIED, Focus, RunRequest
from cutheal.harness.faults.schedule import Schedule, SchedulePlan
from cutheal.harness.search.run_protocol import RunReport

MUTATION_PROBABILITY = 0.5
"""The probability that a schedule is a mutation of one in the corpus, rather than a new one."""

RESTARTS_EVERY = 3
"""Only every third schedule may kill all nodes together or one node repeatedly. Most systems are unavailable
during those faults, so clients would observe less of what the other faults do."""

FOCUSES: tuple[Focus | UnsetType, ...] = ("restarts", UNSET, "partition")
"""The kinds to which schedules are limited in turn. A bug often needs one kind several times in a row, which
a mixed schedule rarely has. The turn of the restarts is that of `RESTARTS_EVERY`."""

LEADER_EVERY = 2
"""Every second schedule aims at the leader, if one is known. The others keep covering the followers."""

MAX_CORPUS_SIZE = 20
"""The corpus keeps only the most recent novel runs."""

LOG_TAIL_BYTES = 500_000
"""How much of the end of each log is read after every run."""

_DECIMAL_OR_HEX = re.compile(r"[0-9a-fA-F]*\d[0-9a-fA-F]*")
_ERROR_FIELD = re.compile(r'"error": ?"((?:[^"\\]|\\.)*)"')


class NoveltySearch:
    """An endless source of run requests, each with its own schedule and its own seed for the clients.

    Example:
        search = NoveltySearch(seed=7)
        for run in runner.run_all(search):
            search.learn(run)

    Args:
        seed: The seed for all random choices.
        template: The request from which all others are derived.
        learns: Whether to keep a corpus. Without one, the same seed always gives the same schedules.
            Only a search that learns aims at a leader that the program does not declare with `leader=`.

    """

    def __init__(self, seed: int, *, template: RunRequest = UNMODIFIED, learns: bool = True) -> None:
        self._random = Random(seed)
        self._client_seeds = Random(f"{seed} clients")
        self._template = template
        self._learns = learns
        self._known_features: set[int] = set()
        self._corpus: deque[RunReport] = deque(maxlen=MAX_CORPUS_SIZE)
        self._has_seen_leader = False
        self._has_missed_leader = False

    def __iter__(self) -> Iterator[RunRequest]:
        """Yield requests lazily, so that each one benefits from all runs that have ended."""
        for number in count(1):
            client_seed = self._client_seeds.randrange(1, 2**32)
            request = replace(
                self._template,
                client_seed=client_seed,
                aim_at_leader=UNSET,
                add_restarts=self._template.add_restarts and number % RESTARTS_EVERY == 0,
                focus=FOCUSES[number % len(FOCUSES)] if self._template.add_restarts else UNSET,
            )
            # Restarts log the most new lines, so they would crowd the other kinds out of a common corpus.
            parents = [run for run in self._corpus if run.request.focus == request.focus]
            if parents and self._random.random() < MUTATION_PROBABILITY:
                parent = self._random.choice(parents)
                blocks = zip(parent.played, parent.plans, strict=True)
                schedules = tuple(_mutate(schedule, plan, self._random) for schedule, plan in blocks)
                yield replace(request, schedules=schedules, aim_at_leader=parent.request.aim_at_leader)
            else:
                request = replace(request, seed=self._random.getrandbits(32))
                yield self._aimed(request) if number % LEADER_EVERY == 1 else request

    def _aimed(self, request: RunRequest) -> RunRequest:
        """Return a request that aims at the leader, unless the template leaves the search no choice."""
        if (
            self._template.aim_at_leader is not UNSET
            and self._has_seen_leader
            and not self._has_missed_leader
        ):
            return replace(request, aim_at_leader="always")
        return replace(request, aim_at_leader=self._template.aim_at_leader)

    def learn(self, run: RunReport) -> bool:
        """Record the features of a run, and return whether the run was added to the corpus."""
        self._learn_about_leader(run)
        is_novel = not self._known_features.issuperset(run.features)
        self._known_features.update(run.features)
        has_faults = any(schedule.faults for schedule in run.played)
        if not (is_novel and has_faults and self._learns):
            return False
        if self._has_missed_leader and run.request.aim_at_leader == "always":
            return False
        self._corpus.append(run)
        return True

    def _learn_about_leader(self, run: RunReport) -> None:
        """Start to aim at a leader that the nodes report, and stop if a fault ever waits for one in vain."""
        if not self._learns:
            return
        self._has_seen_leader |= any(start.leader for starts in run.starts for start in starts)
        if run.request.aim_at_leader == "always" and run.had_vacant_role:
            self._has_missed_leader = True
            kept = [parent for parent in self._corpus if parent.request.aim_at_leader != "always"]
            self._corpus = deque(kept, maxlen=MAX_CORPUS_SIZE)


def _mutate(schedule: Schedule, plan: SchedulePlan, random: Random) -> Schedule:
    """Splice the beginning of a schedule onto the end of a new one, at a random time."""
    other = plan.generate(random.getrandbits(32))
    splice_at_s = random.uniform(0, schedule.for_s)
    head = [fault for fault in schedule.faults if fault.at_s < splice_at_s]
    tail = [fault for fault in other.faults if fault.at_s >= splice_at_s]
    try:
        return Schedule(nodes=schedule.nodes, faults=tuple(head + tail), for_s=schedule.for_s)
    except ValueError:  # The tail would kill a node that is already down.
        return other


def extract_features(logs: Iterable[Path], histories: Iterable[Path]) -> tuple[int, ...]:
    """Return a hash of each distinct log line and each distinct client error, with numbers masked."""
    lines = {line for log in logs for line in _read_tail(log).splitlines()}
    errors = {error for history in histories for error in _ERROR_FIELD.findall(_read_tail(history))}
    templates = {_DECIMAL_OR_HEX.sub("#", text) for text in lines | errors}
    return tuple(sorted({crc32(template.encode()) for template in templates}))


def _read_tail(path: Path) -> str:
    try:
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - LOG_TAIL_BYTES))
            return file.read().decode("utf-8", "replace")
    except OSError:  # A node that never started has no log.
        return ""
