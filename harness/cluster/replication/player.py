"""Sends the requests of stories to those nodes that take writes at present."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cutheal.clock import monotonic
from cutheal.excerpt import pluralize
from cutheal.harness.checkers.history import Call, Kind
from cutheal.harness.cluster.replication.setting import Setting
from cutheal.harness.cluster.replication.stories import PROBE, Case, Story

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

ERRORS_IN_A_ROW = 3
"""A node that has failed so many requests is sent no more until the end of the fault."""

TIMEOUT_PER_FAULT = 1 / 3
"""Neither is a node that has taken this fraction of a fault's duration to fail one request."""


def change_of(key: str, value: str | None) -> Call:
    """Return the write of a value, or the delete for None."""
    return Call(f="delete" if value is None else "write", key=key, value=value)


class _Sequel(NamedTuple):
    """The second part of a story, which waits until its node shows a value."""

    case: Case
    node: str
    awaited: str | None


class Player:
    """Plays stories from the test's thread. A node may well refuse them during a fault."""

    def __init__(self, setting: Setting) -> None:
        self._setting = setting
        self._error_counts: Counter[str] = Counter()
        self._sequels: list[_Sequel] = []
        self._partners: dict[str, str] = {}
        self._failed_cases: defaultdict[str, list[Case]] = defaultdict(list)
        self._began = monotonic()
        self.first_acknowledged_at: float | None = None
        """The CLOCK_MONOTONIC time of the first success since `begin_phase`."""
        self.last_error: str | None = None
        """The last error since `begin_phase`."""

    def begin_phase(self) -> None:
        """Give every node a new chance, because a fault has begun or ended."""
        self._error_counts.clear()
        self._sequels.clear()
        self._partners.clear()
        self._failed_cases.clear()
        self._began = monotonic()
        self.first_acknowledged_at = self.last_error = None

    def play(self, cases: Sequence[Case], here: str, there: str) -> None:
        """Play stories through two nodes. Another node stands in for one that takes no writes."""
        setting = self._setting
        self._partners |= {here: there, there: here}
        deadline = monotonic() + setting.within_real_s
        for played, case in enumerate(cases):
            if monotonic() > deadline:
                left = pluralize(len(cases) - played, "key")
                setting.note(f"writes were too slow to play the stories of {left}; raise within_s=")
                return
            story = case.story
            values = setting.cases.values(case, story.here)
            has_stand_in = self._taker(here) != here
            if not self.send(here, case.key, values, reads_back=story.is_conflict):
                if not has_stand_in:  # A retry through another node could cause a conflict.
                    self._failed_cases[here].append(case)
                continue
            if story.waits:
                self._sequels.append(_Sequel(case, there, values[-1]))
            elif story.there:
                self.send(there, case.key, setting.cases.values(case, story.there), reads_back=True)

    def retry_failed_nodes(self, stories: Sequence[Story]) -> bool:
        """Try each node again that was given up on, and return whether any takes writes by now.

        Such a node repeats the stories that it has failed, and plays `stories` on new keys.
        """
        new_case = self._setting.cases.new
        failed = [node for node in self._partners if self._error_counts[node] >= ERRORS_IN_A_ROW]
        takers = [node for node in failed if self.probe(node, new_case(PROBE))]
        for node in takers:
            self.play([*self._failed_cases[node], *map(new_case, stories)], node, self._partners[node])
        return bool(takers)

    def play_sequels(self) -> bool:
        """Finish each story whose second node shows its first part. Return whether none is left."""
        for sequel in list(self._sequels):
            case, node = sequel.case, self._taker(sequel.node)
            if node and self._perform(node, Call(f="read", key=case.key)) == (Kind.OK, sequel.awaited):
                self._sequels.remove(sequel)
                self.send(node, case.key, self._setting.cases.values(case, case.story.there))
        return not self._sequels

    def send(
        self, preferred: str, key: str, values: Iterable[str | None], *, reads_back: bool = False
    ) -> bool:
        """Change a key through one node. Return False if a request has failed, or no node takes any.

        Reading the key back proves that the node has had its value, even if that value loses a conflict.
        """
        node = self._taker(preferred) or self._await_taker(preferred)
        if node is None or not all(self._change(node, key, value) for value in values):
            return False
        if reads_back:
            self._perform(node, Call(f="read", key=key))
        return True

    def probe(self, node: str, case: Case) -> bool:
        """Return whether a node acknowledges a write. It is sent stories only if it does."""
        kind, _ = self._setting.replicas.perform(node, change_of(case.key, case.first_value))
        self._error_counts[node] = 0 if kind is Kind.OK else ERRORS_IN_A_ROW
        return kind is Kind.OK

    def _change(self, node: str, key: str, value: str | None) -> bool:
        kind, _ = self._perform(node, change_of(key, value))
        if kind is Kind.OK:
            self._error_counts[node] = 0
            self.first_acknowledged_at = self.first_acknowledged_at or monotonic()
        return kind is Kind.OK

    def _perform(self, node: str, call: Call) -> tuple[Kind, object]:
        began = monotonic()
        kind, result = self._setting.replicas.perform(node, call)
        if kind is not Kind.OK and monotonic() - began > TIMEOUT_PER_FAULT * self._setting.for_real_s:
            self._error_counts[node] = ERRORS_IN_A_ROW
        # A store may refuse to delete an absent key.
        if kind is not Kind.OK and (call.f, kind) != ("delete", Kind.FAIL):
            self._error_counts[node] += 1
            self.last_error = result
        return kind, result

    def _running_writers(self, preferred: str) -> list[str]:
        writers = sorted(self._setting.writers, key=lambda name: name != preferred)
        return [name for name in writers if self._setting.parts.deployment.node(name).is_running]

    def _taker(self, preferred: str) -> str | None:
        writers = self._running_writers(preferred)
        return next((name for name in writers if self._error_counts[name] < ERRORS_IN_A_ROW), None)

    def _await_taker(self, preferred: str) -> str | None:
        """Wait for as long as a fault lasts, because the nodes may be electing a leader."""
        setting = self._setting
        left_real_s = self._began + setting.for_real_s - monotonic()
        if left_real_s <= 0:
            return None
        probes = {name: setting.cases.new(PROBE) for name in self._running_writers(preferred)}
        setting.happens(
            "a node to take writes", lambda: any(self.probe(*probe) for probe in probes.items()), left_real_s
        )
        return self._taker(preferred)
