"""`TriggeredFault`: what a test holds of a fault that waits for an event."""

from collections.abc import Sequence
from typing import Self

from cutheal.execution.coroutines import ThreadedAsyncContext
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.triggers.armed_fault import ArmedFault
from cutheal.harness.faults.active import mark_block_exit

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class TriggeredFault(ThreadedAsyncContext):
    """A fault that starts at a log line or a message. `cluster.on_log` and `cluster.on_message` lead to one.

    It is armed when it is created. It ends with its `with` block, with `heal`, or after its `for_s`.

    Example:
        with cluster.on_log("sending snapshot").kill() as fault:
            fault.wait(within_s=60)
            print(fault.node, "is down")
    """

    def __init__(self, cluster: ClusterParts, armed: ArmedFault, all_armed: Sequence[ArmedFault]) -> None:
        self.description = armed.description
        """The fault and the event that it waits for."""
        self._cluster = cluster
        self._armed = armed
        self._all_armed = all_armed

    def __repr__(self) -> str:
        state = "started" if self.has_started else "not started"
        return f"<{self.description}, {state}>"

    def __enter__(self) -> Self:
        if self._armed.is_healed:
            raise RuntimeError(f"{self.description} is healed and cannot be entered again; create a new one")
        return self

    def __exit__(self, _kind: object, raised: BaseException | None, *_: object) -> None:
        if raised is None:
            self.heal()
            return
        mark_block_exit(raised)
        state = "had started" if self.has_started else "had not started"
        raised.add_note(f"raised when the fault {self.description!r} {state}")
        try:
            self.heal()
        except Exception as error:  # noqa: BLE001 - must not hide the block's exception
            self._cluster.faults.untested[self] = str(error)
            raised.add_note(f"and while healing {self.description}: {error}")

    @property
    def node(self) -> str | None:
        """The node that logged the line or was about to receive the message, once the fault has started.

        Example:
            survivors = [node for node in cluster.nodes if node.name != fault.node]
        """
        return self._armed.node

    @property
    def has_started(self) -> bool:
        """Whether the event has happened and the fault was verified.

        Example:
            while not fault.has_started:
                s1.api.post("/messages", "hello")
        """
        return self._armed.has_started

    def wait(self, *, within_s: float = 60.0) -> None:
        """Wait until the event has happened and the fault is verified.

        Example:
            with cluster.on_log("became leader").pause() as fault:
                fault.wait(within_s=30)

        Raises:
            FaultNotApplied: The event did not happen within `within_s` scaled seconds.
            NodeDied: A node exited unexpectedly.
        """
        self._armed.wait(within_s=within_s)

    def heal(self) -> None:
        """End the fault: heal the cut, resume the node, or restart it. Healing it again has no effect.

        Example:
            fault = cluster.on_log("became leader").isolate()
            cluster.run_for(30)
            fault.heal()

        Raises:
            FaultNotApplied: The event never happened, so the test has not tested the fault.
        """
        if self._armed.is_healed:
            return
        self._armed.finish(requires_event=True)
        # The fault of an inner block could not wait for its node while this one was still there.
        for armed in self._all_armed:
            armed.await_recovery()
