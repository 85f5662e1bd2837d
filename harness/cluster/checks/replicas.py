"""Sends operations to each node of a replicated store through a client of its own."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from itertools import count
from threading import current_thread

from cutheal.harness.checkers.history import Call, HistoryWriter, Json, Kind
from cutheal.harness.checkers.operation import FINAL_READ_PREFIX, SCRIPTED_PREFIX, Value, frozen
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.faults.facts import FaultKind
from cutheal.harness.machine.waits.interruption import CallBlocked
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.machine.waits.watchdog import TimedCalls
from cutheal.harness.workload.clients import FunctionClient
from cutheal.harness.workload.workload import STOP_TIMEOUT_REAL_S, WorkloadStuck, perform
from cutheal.output.stacks import describe_blocked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


CONFIRMING_READS = 3
"""Another thread may talk to a node during one read, so that node has to answer these further ones too."""

Shown = dict[str, dict[str, Value]]
"""For each key, what each node has returned. A node that did not respond is missing."""


def why_not_whole(cluster: ClusterParts, nodes: Iterable[Node]) -> str | None:
    """Return why these nodes may be unable to agree although they are correct. Raises NodeDied."""
    cluster.waits.check_alive_now()
    obstacles = [f"{node.name} is {node.condition}" for node in nodes if not node.is_running]
    active = [fault for fault in cluster.faults.injected if fault.ended is None]
    obstacles += [f"{fault.description} is active" for fault in active if fault.facts.kind != FaultKind.CLOCK]
    return next(iter(obstacles), None)


def poll_until(
    cluster: ClusterParts,
    name: str,
    condition: Callable[[], object],
    within_real_s: float,
    poll_real_s: float,
) -> bool:
    """Call a condition until it is true, at least once. Return False on a timeout. Raises NodeDied."""
    with suppress(WaitTimeout):
        wait_for(
            name,
            condition,
            bool,
            within_real_s,
            poll_real_s,
            interrupt=cluster.waits.check_alive,
            stalled_s_since=cluster.deployment.timeouts.stalled_s_since,
        )
        return True
    return False


def change_of(key: str, value: str | None) -> Call:
    """Return the write of a value, or the delete for None."""
    return Call(f="delete" if value is None else "write", key=key, value=value)


class Replicas:
    """One thread's clients for the nodes of a store. All that they do is recorded in a history."""

    def __init__(
        self,
        nodes: Sequence[Node],
        make_client: Callable[[Node], FunctionClient],
        writer: HistoryWriter,
        *,
        in_parallel: bool = False,
        process_suffix: str = "",
    ) -> None:
        self.clients = {node.name: make_client(node) for node in nodes}
        self.errors: dict[str, str] = {}
        """The error of each node whose last operation has failed."""
        self.stand_ins: dict[str, str] = {}
        """For a node whose final reads its client has taken elsewhere, the *stand-in* that served them."""
        self.can_call_in_parallel = in_parallel
        """Whether the clients are our own, which share no state and have timeouts."""
        self._nodes = list(nodes)
        self._make_client = make_client
        self._writer = writer
        self._process_suffix = process_suffix
        self._final_numbers = count(1)
        self._owner = current_thread()
        self._is_closing = False
        self._calls = TimedCalls(STOP_TIMEOUT_REAL_S)
        self._pool = (
            ThreadPoolExecutor(len(nodes), thread_name_prefix="cutheal-reads") if in_parallel else None
        )

    def set_nodes(self, nodes: Sequence[Node]) -> None:
        """Have a client for exactly these nodes from now on. Those of other threads are not affected."""
        earlier, self._nodes = self.clients, list(nodes)
        self.clients = {
            node.name: earlier.pop(node.name) if node.name in earlier else self._make_client(node)
            for node in nodes
        }
        for name, client in earlier.items():
            client.close()
            self.errors.pop(name, None)
            self.stand_ins.pop(name, None)

    def for_thread(self, number: int) -> Replicas:
        """Return new clients for another thread, which has to create and close them."""
        return Replicas(self._nodes, self._make_client, self._writer, process_suffix=f"-{number}")

    def with_writer(self, writer: HistoryWriter) -> Replicas:
        """Return new clients for this thread, which record in another history."""
        return Replicas(self._nodes, self._make_client, writer, in_parallel=self.can_call_in_parallel)

    def guarded[T](self, name: str, function: Callable[[], T]) -> T:
        """Call a function of the test. Raises WorkloadStuck if it does not return."""
        try:
            return self._calls.call(function)
        except CallBlocked as blocked:
            raise WorkloadStuck(
                f"{name} did not return within {STOP_TIMEOUT_REAL_S:g} s; give every request a timeout. "
                f"It was {describe_blocked(blocked.stack)}"
            ) from None

    def on_each[T](self, functions: Mapping[str, Callable[[], T]], name: str) -> dict[str, T]:
        """Call a function of the test for each node, as `guarded` does, and return the results by node."""
        return {node: self.guarded(f"{name} on {node}", function) for node, function in functions.items()}

    def perform(self, node: str, call: Call) -> tuple[Kind, Json]:
        """Perform an operation on a node, and return its outcome with the result or the error message."""
        return self._perform(node, call, self._process_of(node))

    def change(self, node: str, key: str, value: str | None) -> tuple[Kind, Json]:
        """Like `perform`, for the write of a value, or the delete for None."""
        return self.perform(node, change_of(key, value))

    def read_key(self, node: str, key: str) -> tuple[Kind, Json]:
        """Like `perform`, for a read."""
        return self.perform(node, Call(f="read", key=key))

    def perform_unrecorded(self, node: str, call: Call) -> Json:
        """Perform an operation outside the history. Raises Refused, Indeterminate and WorkloadStuck."""
        return self.guarded(f"a {call.f} on {node}", partial(self.clients[node].do, call))

    def read(
        self, keys: Iterable[str], nodes: Iterable[str] | None = None, *, is_final: bool = False
    ) -> Shown:
        """Read keys on some nodes, or on all. A node that fails is left alone, as it may cost a timeout."""
        names = list(self.clients if nodes is None else nodes)
        shown: Shown = {key: {} for key in keys}
        final_process = f"{FINAL_READ_PREFIX}{next(self._final_numbers)}"

        def read_on(node: str, key: str) -> bool:
            process = f"{final_process}-{node}" if is_final else self._process_of(node)
            kind, result = self._perform(node, Call(f="read", key=key), process)
            if kind is Kind.OK:
                shown[key][node] = frozen(result)
                if is_final and (serving := self.clients[node].served_by) and serving != node:
                    self.stand_ins[node] = serving
            return kind is Kind.OK

        def read_all_on(node: str) -> None:
            for key in shown:
                if self._is_closing or not read_on(node, key):
                    return

        if self._pool and len(names) > 1 and len(shown) > 1:
            for future in [self._pool.submit(copy_context().run, read_all_on, node) for node in names]:
                future.result()
            return {
                key: {node: values[node] for node in names if node in values} for key, values in shown.items()
            }
        for key in shown:
            names = [node for node in names if read_on(node, key)]
        return shown

    def _process_of(self, node: str) -> str:
        return f"{SCRIPTED_PREFIX}{node}{self._process_suffix}"

    def _perform(self, node: str, call: Call, process: str) -> tuple[Kind, Json]:
        operation = partial(perform, self._writer, process, self.clients[node], call)
        is_in_pool = current_thread() is not self._owner
        kind, result = operation() if is_in_pool else self.guarded(f"a {call.f} on {node}", operation)
        if kind is Kind.OK:
            self.errors.pop(node, None)
        else:
            self.errors[node] = result
        return kind, result

    @property
    def do_clients_roam(self) -> bool:
        """Whether any client has ever connected to another node than its own, as after a redirect."""
        return any(client.nodes_used - {node} for node, client in self.clients.items())

    def trace_reads(self, key: str) -> dict[str, set[str]]:
        """Return the nodes that answer each client's reads, also over a shared connection or a library in C.

        The set is empty if a read uses a file, a tool, or a library in C that connects for each call. A node
        that alone answers the reads of another is added to `stand_ins`.
        """
        sources = {node: self._sources_of_reads(node, key) for node in self.clients}
        for node, answering in sources.items():
            if len(answering) == 1 and node not in answering:
                self.stand_ins.setdefault(node, *answering)
        return sources

    def _sources_of_reads(self, node: str, key: str) -> set[str]:
        """Return the nodes that answer one client. Any but its own must do so several times in a row."""
        # These reads follow the final ones. A history has a verdict only if each node's last read is final.
        client, read = self.clients[node], partial(self.read, [key], [node], is_final=True)
        answering = client.nodes_answering(read)
        for _ in range(CONFIRMING_READS):
            if answering - {node}:
                answering &= client.nodes_answering(read)
        return answering

    def unsettled(
        self, keys: Iterable[str], legal: Mapping[str, Collection[Value]], *, is_final: bool
    ) -> list[str]:
        """Read keys, and return those for which not all nodes return the same legal value."""

        def is_settled(key: str, values: Collection[Value]) -> bool:
            return (
                len(values) == len(self.clients) and len(set(values)) == 1 and set(values) <= set(legal[key])
            )

        shown = self.read(keys, is_final=is_final)
        return [key for key in shown if not is_settled(key, shown[key].values())]

    def describe_errors(self) -> str:
        """Return the last errors of the nodes on one line."""
        return "; ".join(
            error if node in error else f"{node}: {error}" for node, error in self.errors.items()
        )

    def describe_stand_ins(self) -> list[str]:
        """Return a line for each node whose own copy of the data has not been read."""
        return [
            f"the client for {node} has read from {serving}; to read {node} itself, pass connect="
            for node, serving in self.stand_ins.items()
        ]

    def close(self) -> None:
        """Close all connections."""
        self._is_closing = True  # After Ctrl-C, reads may still be under way.
        if self._pool:
            self._pool.shutdown()
        self._calls.close()
        for client in self.clients.values():
            client.close()
