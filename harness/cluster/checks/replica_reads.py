"""The end of a `cluster.check` block for the models "eventual" and "deletes", which read every node."""

from collections.abc import Callable, Sequence
from itertools import cycle
from typing import cast

from cutheal.harness.checkers import Conclusion, Inconclusive, Value, Verdict, check_deletes
from cutheal.harness.checkers.eventual.checker import check_eventual, legal_values_by_key
from cutheal.harness.checkers.grouping import successful
from cutheal.harness.checkers.history import Call
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.checks.replicas import Replicas, Shown, happens, why_not_whole
from cutheal.harness.cluster.parts import ClusterParts

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

POLL_REAL_S = 0.2
"""The pause between two rounds of reads. Every read is recorded in the history."""


class ReplicaReads:
    """Gives the nodes of a store time to catch up, and checks the history with their final reads."""

    def __init__(
        self, cluster: ClusterParts, recording: Recording, replicas: Replicas, within_real_s: float
    ) -> None:
        self._cluster = cluster
        self._recording = recording
        self._replicas = replicas
        self._within_real_s = within_real_s

    def check_eventual(self) -> Conclusion:
        """Read each key until all nodes agree on a legal value, or the time is up."""
        if obstacle := self._obstacle():
            raise Inconclusive(
                f'check("eventual") cannot expect the nodes to agree, because {obstacle}; end all faults '
                "inside its block, for example with cluster.restore()"
            )
        # The keys stay as the plan has them, because an untyped test may have given integers.
        legal = cast("dict[str, list[Value]]", legal_values_by_key(self._recording.history()))
        pending = list(legal)

        def have_all_agreed() -> bool:
            pending[:] = self._replicas.unsettled(pending, legal, is_final=True)
            return not pending

        self._repeat(have_all_agreed)
        if self._replicas.errors:
            raise Inconclusive(
                f"a node did not respond to the final reads: {self._replicas.describe_errors()}"
            )
        for note in self._replicas.describe_stand_ins():
            self._cluster.waits.note_unchecked(f'check("eventual"): {note}')
        return check_eventual(self._recording.history())

    def check_deletes(self, keys: Sequence[str]) -> Conclusion:
        """Read all nodes, delete what is left, and read them again.

        Otherwise the last change of every key may have been a write, which hides a missed delete.
        """
        if obstacle := self._obstacle():
            running = [
                name for name in self._replicas.clients if self._cluster.deployment.node(name).is_running
            ]
            self._replicas.read(keys, running)
            self._note_unconfirmed(obstacle)
            return check_deletes(self._recording.history().operations)
        result, shown = self._await_deletes(keys)
        deletes = successful(self._recording.history().operations, "delete")
        deleters = [delete.node for delete in deletes if delete.node in self._replicas.clients]
        if result.verdict is not Verdict.NO and deleters and not self._replicas.errors:
            remaining = [key for key in keys if set(shown[key].values()) != {None}]
            for key, node in zip(remaining, cycle(dict.fromkeys(deleters))):
                self._replicas.perform(node, Call(f="delete", key=key))
            result, _ = self._await_deletes(keys)
        if self._replicas.errors:
            self._note_unconfirmed(f"a node did not respond: {self._replicas.describe_errors()}")
        return result

    def _await_deletes(self, keys: Sequence[str]) -> tuple[Conclusion, Shown]:
        result = check_deletes(self._recording.history().operations)
        shown: Shown = {}

        def have_all_arrived() -> bool:
            nonlocal result, shown
            shown = self._replicas.read(keys, is_final=True)
            result = check_deletes(self._recording.history().operations)
            return result.verdict is not Verdict.NO and not self._replicas.errors

        if result.verdict is not Verdict.NO:  # No wait undoes that a value has reappeared.
            self._repeat(have_all_arrived)
        return result, shown

    def _note_unconfirmed(self, reason: str) -> None:
        note = f'check("deletes") could not confirm that the deletes reach every node, because {reason}'
        self._cluster.waits.note_unchecked(note)

    def _obstacle(self) -> str | None:
        return why_not_whole(self._cluster, map(self._cluster.deployment.node, self._replicas.clients))

    def _repeat(self, read: Callable[[], bool]) -> None:
        if not happens(self._cluster, "the nodes to catch up", read, self._within_real_s, POLL_REAL_S):
            read()  # A round of many reads may have begun long before the deadline.
