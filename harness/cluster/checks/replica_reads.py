"""The end of a `cluster.check` block for the models "eventual" and "deletes", which read every node."""

from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import closing, suppress
from typing import Any, cast

from cutheal.execution.clock import Pace
from cutheal.harness.checkers import Conclusion, Inconclusive, Value, Verdict, check_deletes
from cutheal.harness.checkers.eventual.checker import check_eventual, legal_values_by_key
from cutheal.harness.checkers.grouping import successful
from cutheal.harness.checkers.history import Call, FaultSpan, History, Kind
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.checks.replicas import Replicas, poll_until, why_not_whole
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.workload.workload import Indeterminate, Refused, WorkloadStuck
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

POLL_REAL_S = 0.2
"""The pause between two rounds of reads. Every read is recorded in the history."""

HOLD_MIN_NODE_S = 1.0
"""The least time on the nodes' clocks between an agreement and the last reads."""

_UNUSED_NUMBERS = range(900_001, 900_021)
_VALUE = "900000.1"
"""It has the form of the clients' values, and equals none of them."""


def longest_fault_real_s(faults: Iterable[FaultSpan], pace: Pace) -> float:
    """Return the wall-clock duration of the longest of those faults of a history that have ended."""
    spans_ns = (pace.real(fault.until_ns) - pace.real(fault.since_ns) for fault in faults if fault.until_ns)
    return max(spans_ns, default=0) / 1e9


def _further_keys(like: Any) -> list[Any]:
    """Return keys that the workload has not used, of the same type and form as one of its keys."""
    return [like + number if isinstance(like, int) else f"{like}x{number}" for number in _UNUSED_NUMBERS]


class ReplicaReads:
    """Gives the nodes of a store time to catch up, and checks the history with their final reads."""

    def __init__(
        self, cluster: ClusterParts, recording: Recording, replicas: Replicas, within_real_s: float
    ) -> None:
        self._cluster = cluster
        self._recording = recording
        self._replicas = replicas
        self._within_real_s = within_real_s

    def check_eventual(self, *, routes_by_key: bool) -> Conclusion:
        """Read each key until all nodes agree on a legal value, and do that again a little later.

        A client that has read from another node than its own is a gap, unless it rightly routes by key.
        """
        if obstacle := self._obstacle():
            raise Inconclusive(
                f'check("eventual") cannot expect the nodes to agree, because {obstacle}; end all faults '
                "inside its block, for example with cluster.restore()"
            )
        # The keys stay as the plan has them, because an untyped test may have given integers.
        history = self._recording.history()
        legal = cast("dict[str, list[Value]]", legal_values_by_key(history))
        pending = list(legal)

        def have_all_agreed() -> bool:
            pending[:] = self._replicas.unsettled(pending, legal, is_final=True)
            return not pending

        self._repeat(have_all_agreed)
        if not pending:  # A retry that is still queued can undo the agreement.
            hold_real_s = self._hold_real_s(history)
            poll_until(self._cluster, "the agreement to last", lambda: False, hold_real_s, POLL_REAL_S)
            pending[:] = legal
            self._repeat(have_all_agreed)
        if self._replicas.errors:
            raise Inconclusive(
                f"a node did not respond to the final reads: {self._replicas.describe_errors()}"
            )
        for note in () if routes_by_key else self._replicas.describe_stand_ins():
            self._cluster.observations.add(Case.UNCHECKED_DATA, f'check("eventual"): {note}')
        return check_eventual(self._recording.history())

    def _hold_real_s(self, history: History) -> float:
        """Return how long the nodes have to keep agreeing."""
        # It grows with the longest fault, because so do a store's pauses between retries.
        third_real_s = min(longest_fault_real_s(history.faults, history.pace) / 3, self._within_real_s)
        return max(HOLD_MIN_NODE_S / self._cluster.deployment.speed, third_real_s)

    def check_deletes(self, keys: Sequence[str], *, needs_setup: bool) -> Conclusion:
        """Check that deletes reach every node.

        The final reads alone may not show that, because each key's last change may have been a write, which
        hides a missed delete. So each node that has taken deletes is sent one more, as far as the keys last:

        - Usually, a further key is written and deleted.
        - If keys have to be set up, a key of the test that has no value is written and deleted.
        - If the store accepts neither, a key of the test is deleted, and then gets its value back.
        """
        if obstacle := self._obstacle():
            running = [
                name for name in self._replicas.clients if self._cluster.deployment.node(name).is_running
            ]
            self._replicas.read(keys, running)
            self._note_unconfirmed(f"{obstacle}; end all faults inside its block")
            return check_deletes(self._recording.history().operations)
        result = self._await_deletes(keys)
        deletes = successful(self._recording.history().operations, "delete")
        deleters = {delete.node for delete in deletes} & self._replicas.clients.keys()
        if result.verdict is not Verdict.NO and deleters and not self._replicas.errors:
            result = self._try_deletes(keys, deleters, needs_setup=needs_setup)
        if self._replicas.errors:
            self._note_unconfirmed(
                f"a node did not respond: {self._replicas.describe_errors()}; raise within_s="
            )
        return result

    def _try_deletes(self, keys: Sequence[str], nodes: Collection[str], *, needs_setup: bool) -> Conclusion:
        """Send one more delete through each of some nodes, in the first way that works, and check again."""
        obstacle = "no further key could be written, read on every node, and deleted"
        try:
            # These are other clients, because one whose function raises never completes its operation.
            with closing(self._replicas.for_thread(1)) as replicas:
                further, has_succeeded = self._write_and_delete(
                    replicas, keys if needs_setup else _further_keys(keys[0]), nodes
                )
        except NodeDied, WorkloadStuck:
            raise
        except Exception as error:  # noqa: BLE001 - the test's functions may know only its own keys
            return self._delete_and_restore(keys, nodes, f"a further key could not be tried: {error!r}")
        if further:
            result = self._await_deletes(further)
            if has_succeeded or result.verdict is Verdict.NO:
                return result
        return self._delete_and_restore(keys, nodes, obstacle)

    def _delete_and_restore(self, keys: Sequence[str], nodes: Collection[str], obstacle: str) -> Conclusion:
        """Delete a key of the test through each node, check the history, and write the values back."""
        replicas = self._replicas
        agreed: dict[str, str] = {}

        def have_all_agreed() -> bool:
            shown = replicas.read(keys)
            if replicas.errors or any(len(set(values.values())) > 1 for values in shown.values()):
                return False
            agreed.update(
                (key, value) for key in keys for value in shown[key].values() if isinstance(value, str)
            )
            return True

        self._repeat(have_all_agreed)
        deleters = dict(zip(agreed, sorted(nodes), strict=False))
        outcomes = {replicas.change(node, key, None)[0] for key, node in deleters.items()}
        if outcomes != {Kind.OK}:
            self._note_unconfirmed(f"{obstacle}; let the functions take any key")
        result = self._await_deletes(keys)
        for key, node in deleters.items():
            self._restore(node, key, agreed[key])
        return result

    def _restore(self, writer: str, key: str, value: str) -> None:
        """Write a deleted value back, outside the history, in which it would count as having reappeared."""
        replicas = self._replicas

        def perform(node: str, call: Call) -> object:
            with suppress(Refused, Indeterminate):
                return replicas.perform_unrecorded(node, call)
            return None

        perform(writer, Call(f="write", key=key, value=value))
        read = Call(f="read", key=key)
        if not self._repeat(lambda: all(perform(node, read) == value for node in replicas.clients)):
            note = f'check("deletes") has deleted {key!r}, and could not restore its value on every node'
            self._cluster.observations.add(Case.UNCHECKED_DATA, f"{note}; raise within_s=")

    def _write_and_delete(
        self, replicas: Replicas, keys: Iterable[str], nodes: Collection[str]
    ) -> tuple[list[str], bool]:
        """Write an absent key through each node, and delete it once all nodes show it.

        Return these keys, and whether every step has succeeded.
        """
        absent = (key for key in keys if not replicas.unsettled([key], {key: [None]}, is_final=False))
        writers = {key: node for node, key in zip(sorted(nodes), absent, strict=False)}
        if not writers:
            return [], False

        def have_all_arrived() -> bool:
            return not replicas.unsettled(writers, dict.fromkeys(writers, (_VALUE,)), is_final=True)

        def change_all(value: str | None) -> bool:
            return {replicas.change(node, key, value)[0] for key, node in writers.items()} == {Kind.OK}

        is_written = change_all(_VALUE) and self._repeat(have_all_arrived)
        is_deleted = change_all(None)
        return list(writers), is_written and is_deleted

    def _await_deletes(self, keys: Sequence[str]) -> Conclusion:
        """Read some keys on all nodes until the history has no violation, and return the last result."""
        result = check_deletes(self._recording.history().operations)

        def have_all_arrived() -> bool:
            nonlocal result
            self._replicas.read(keys, is_final=True)
            result = check_deletes(self._recording.history().operations)
            return result.verdict is not Verdict.NO and not self._replicas.errors

        if result.verdict is not Verdict.NO:  # No wait undoes that a value has reappeared.
            self._repeat(have_all_arrived)
        return result

    def _note_unconfirmed(self, reason: str) -> None:
        note = f'check("deletes") could not confirm that the deletes reach every node, because {reason}'
        self._cluster.observations.add(Case.UNCHECKED_DATA, note)

    def _obstacle(self) -> str | None:
        return why_not_whole(self._cluster, map(self._cluster.deployment.node, self._replicas.clients))

    def _repeat(self, read: Callable[[], bool]) -> bool:
        """Call a function until it returns True, and return whether it has done so in time."""
        # It is called once more after the deadline, because a round of many reads may have begun long before.
        return (
            poll_until(self._cluster, "the nodes to catch up", read, self._within_real_s, POLL_REAL_S)
            or read()
        )
