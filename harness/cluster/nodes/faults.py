"""The faults of one node: those of its processes, its clock, its disk and its power."""

import signal
from typing import TYPE_CHECKING, Protocol

from cutheal.execution.clock import monotonic
from cutheal.execution.ctrl_c import interrupt_deferred
from cutheal.harness.cluster.nodes.addresses import check_ports_closed, server_of
from cutheal.harness.cluster.nodes.lifecycle import NodeLifecycle
from cutheal.harness.cluster.nodes.state import UP, NodeState
from cutheal.harness.faults.active import ClockFault
from cutheal.harness.faults.cause import caused_by
from cutheal.harness.faults.parameters import require_integer
from cutheal.harness.machine.processes import Exit
from cutheal.harness.machine.processes.freeze import freeze
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.sockets.server_owner import Holder
from cutheal.harness.network.forwarding.packet_drop import why_unavailable
from cutheal.harness.programs import protocol
from cutheal.harness.programs.protocol import Capability, Unsupported
from cutheal.harness.resolver.clusters import Description

if TYPE_CHECKING:
    from cutheal.harness.cluster.nodes.disk import NodeDisk
    from cutheal.harness.machine.disks.disk_control import LostPower

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class Membership(Protocol):
    """What a whole system does for one of its nodes."""

    def check_wipe(self) -> None:
        """Raise Unsupported if this node could never join again without its data."""

    def after_wipe(self) -> None:
        """Prepare the other nodes for the start of this one, which has lost its data."""

    def wait_joined(self) -> None:
        """Wait until the system is formed again."""


class NodeFaults:
    """Injects faults into one node. `Node` documents what each method promises and raises."""

    def __init__(self, node: NodeState, lifecycle: NodeLifecycle) -> None:
        self._node = node
        self._lifecycle = lifecycle
        self._restarts = lifecycle.restarts
        self.membership: Membership | None = None

    def kill(self) -> None:
        """Send SIGKILL to all of the node's processes, and wait until they are gone."""
        node = self._node
        self._require(Capability.KILL, "kill")
        with interrupt_deferred():
            with self._restarts.held():
                self._lifecycle.stop(by_force=True)
            self._lifecycle.on_exit(ProcessState.KILLED)
        check_ports_closed(node)

    def terminate(self, stop_signal: int = signal.SIGTERM) -> Exit:
        """Shut the node down cleanly, wait for all of its processes, and return the exit. See `kill`."""
        with self._restarts.held():
            end = self._lifecycle.stop(by_force=False, stop_signal=stop_signal)
        self._lifecycle.on_exit(ProcessState.TERMINATED)
        check_ports_closed(self._node)
        return end

    def stop_for_deployment(self, grace_real_s: float) -> bool:
        """Stop the node as Docker and Kubernetes do, and return whether it has exited in the grace period.

        Only the main process gets SIGTERM. All processes get SIGKILL when that one has exited, or when the
        grace period is over. However the node ends, that is no crash, but an earlier crash is still reported.
        """
        self._require(Capability.KILL, "kill")
        with self._restarts.held():
            is_in_time = self._lifecycle.stop_main_first(grace_real_s)
        self._lifecycle.on_exit(ProcessState.TERMINATED)
        check_ports_closed(self._node)
        return is_in_time

    def silence(self) -> None:
        """Kill the node with its machine. Until its restart, no client gets any packet from it."""
        node = self._node
        self._require(Capability.KILL, "kill")
        forwarder = node.links.forwarder_of(node.name, "a silence")
        if reason := why_unavailable():
            raise Unsupported(f"a silence cannot reach the test's own connections here: {reason}")
        forwarder.silence(node.name)
        with caused_by("with its machine, which no longer responds"):
            self.kill()
        self._drop_sockets()

    def shut_down(self) -> None:
        """Stop the node as an operator would, with the signal that its system names."""
        part = self._node.part
        self.terminate(part.system.stop_signal if part else signal.SIGTERM)

    def pause(self) -> None:
        """Send SIGSTOP to all of the node's processes. Its connections stay open, but it does not respond."""
        node = self._node
        self._require(Capability.PAUSE, "pause")
        with interrupt_deferred(), self._restarts.held():
            self._lifecycle.crashes.settle(includes_start=False)
            with self._lifecycle.expecting_silence(), node.clock.lock, node.disk_at_full_speed():
                with self._restarts.tolerating_exit():
                    node.process.pause()
                node.clock.is_paused = True
            node.disturbed = True
            node.set_condition(ProcessState.PAUSED)

    def resume(self) -> None:
        """Send SIGCONT to all of the node's processes."""
        node = self._node
        with interrupt_deferred(), self._restarts.held(), node.waking:
            with node.clock.lock:
                resumed_at = monotonic()
                with self._restarts.tolerating_exit():
                    node.process.resume()
                node.clock.is_paused = False
            node.set_condition(ProcessState.RUNNING, resumed_at)
            node.links.set_condition(node.name, node.condition)
            self._restarts.exempt_from_probes()

    def restart(self, *, wipe: bool = False, program: Description | None = None) -> None:
        """Kill the node if it is up, start it again on the same ports, and wait until it is ready."""
        self.start_again(wipe=wipe, program=program)
        is_ready = self._lifecycle.await_restart()
        if is_ready and self.membership and (wipe or program is not None):
            self.membership.wait_joined()

    def start_again(self, *, wipe: bool = False, program: Description | None = None) -> None:
        """Like `restart`, but return as soon as the process is running."""
        node = self._node
        self._require(Capability.RESTART, "restart")
        self._lifecycle.check_disk()
        spec = node.spec if program is None else self._lifecycle.prepare_upgrade(program, keeps_data=not wipe)
        if wipe and self.membership:
            self.membership.check_wipe()
        if node.condition in UP:
            self.kill()
        else:
            check_ports_closed(node)
        if wipe:
            self._lifecycle.wipe()
            if self.membership:
                self.membership.after_wipe()
        self._lifecycle.start(spec)

    def skew_clock(self, wrong: str) -> ClockFault:
        """Skew the node's wall clock, until the returned fault is healed or the node exits."""
        node = self._node
        self._require(Capability.PAUSE, "clock")
        if not node.is_running:
            raise ValueError(f"{node.name} is {node.condition}: only a running node has a clock")
        node.disturbed = True
        self._restarts.skip_delay()
        with self._restarts.held():
            return node.clock.add_skew(node.process, wrong)

    def disk(self) -> NodeDisk:
        """Return the node's disk, for the caller to inject faults."""
        node = self._node
        self._check_not_removed()
        if node.disk is None:
            from cutheal.harness.machine.containers.engine import find_engine  # noqa: PLC0415 - optional part
            from cutheal.harness.machine.disks.mount import can_attach_for  # noqa: PLC0415 - optional part

            if node.spec.container and not can_attach_for(find_engine()):
                raise Unsupported(
                    "mounting a disk for a container needs root or rootless Podman; "
                    "run the test with one of those, or start the program with Command([...])",
                    call=f"{node.name}.disk",
                )
            raise Unsupported("this cluster has no disks; create it with disk=True", call=f"{node.name}.disk")
        self._lifecycle.check_disk()
        node.disturbed = True  # We cannot see what the caller does with it.
        return node.disk

    def lose_power(self, seed: int | None = None) -> LostPower:
        """Stop the node instantly, and discard every write that it made since the file's last sync."""
        node = self._node
        self.check_power(seed)
        with interrupt_deferred():
            self.block_io()
            self.freeze()
            with node.disk_at_full_speed():  # Pending disk calls fail now, when no thread can observe that.
                self._lifecycle.stop(by_force=True)
            self._drop_sockets()
            node.power_seeds.append(seed)
            self._lifecycle.on_exit(ProcessState.POWERED_OFF)
            lost = self.disk().lose_power(seed)
        check_ports_closed(node)
        return lost

    def check_power(self, seed: int | None) -> None:
        """Raise the errors of `lose_power`, and notice an earlier crash, before the node is affected."""
        self.disk()  # This raises if there is none.
        if seed is not None:
            require_integer("seed", seed)
        self._require(Capability.KILL, "lose_power")
        self._lifecycle.crashes.settle(includes_start=False)

    def block_io(self) -> None:
        """Let nothing more reach the disk or the network, as the first step of a power loss.

        To the node, its calls only seem to be slow.
        """
        node = self._node
        self._restarts.suspend()
        if node.links.uses_namespaces:
            node.links.require_hosts("lose_power").power_off(node.name)
        self.disk().begin_to_lose_power()

    def freeze(self) -> None:
        """Stop all processes for a power loss and return at once, so that several nodes can stop together."""
        node = self._node
        if node.process.is_alive and node.stopping is not node.process:
            with self._lifecycle.expecting_silence():
                node.stopping = node.process
                freeze(lambda: node.process.live_pids)

    def _drop_sockets(self) -> None:
        node = self._node
        if node.links.uses_namespaces:
            node.links.require_hosts("the loss of a machine").drop_sockets(node.name)

    def _require(self, capability: Capability, method: str) -> None:
        """Raise Unsupported unless a fault on the node's processes would reach its server."""
        node = self._node
        call = f"{node.name}.{method}()"
        self._check_not_removed()
        protocol.require(node.spec.program, capability, call)
        if node.condition in UP and node.stopping is not node.process:
            with node.restarting:
                server = server_of(node)
            if server and server.held is Holder.BY_ANOTHER:
                raise Unsupported(f"{call} would affect the command but not its server: {server}", capability)

    def _check_not_removed(self) -> None:
        if self._node.condition is ProcessState.REMOVED:
            raise ValueError(
                f"{self._node.name} was removed from its cluster; cluster.add_node() makes a new node"
            )
