"""The half of `Node` that cutheal itself uses: launching the process, tracking its state, and reusing it.

Every change of the process's state is also applied to the node's links. Otherwise a dead node would look like
an open port, because its proxy would still accept connections.
"""

import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from threading import Lock
from typing import TYPE_CHECKING, Self

from msgspec import structs

from cutheal.clock import monotonic
from cutheal.harness.cluster.network import Network
from cutheal.harness.cluster.nodes.client import NodeClient
from cutheal.harness.cluster.nodes.clock import NodeClock
from cutheal.harness.cluster.nodes.data_directory import copy_directory, empty_directory
from cutheal.harness.cluster.nodes.startup import summarize_view
from cutheal.harness.faults.cause import current_cause
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.faults.fault import FaultCallback, record_instant_fault
from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.processes import Exit, Launch, Launcher, Mark, Process
from cutheal.harness.machine.processes.freeze import freeze
from cutheal.harness.machine.processes.launch_spec import ContainerRef, NamespaceSpec
from cutheal.harness.machine.processes.node_log import NodeLog
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.processes.server_owner import Holder, Server, server_at
from cutheal.harness.machine.processes.sockets import ANY, listening_addresses
from cutheal.harness.machine.processes.users import hand_over, login_variables
from cutheal.harness.programs import protocol
from cutheal.harness.programs.container_status import ContainerReport
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.programs.protocol import Capability, Program, Unsupported, View
from cutheal.harness.programs.system import group_of, program_of
from cutheal.harness.programs.upgrade import prepare_upgrade

if TYPE_CHECKING:
    from cutheal.harness.cluster.nodes.disk import NodeDisk
    from cutheal.harness.machine.processes.logs import LogFollower

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

EXIT_REAL_S = 15.0
"""The time that a node has to exit. It covers draining after SIGTERM, the release of its ports by the kernel,
and the delay with which a busy container engine reports an exit."""

LOCALHOST = "127.0.0.1"

UP = (ProcessState.RUNNING, ProcessState.PAUSED)
"""The states in which a node has a process."""


class NodeBase:
    """The state of a node. Only the modules of this package use its members that start with an underscore."""

    def __init__(
        self,
        plan: NodePlan,
        cluster_program: Program,
        launcher: Launcher,
        links: Network,
        log: NodeLog,
        on_fault: FaultCallback,
        on_progress: Callable[[str], None],
    ) -> None:
        self.name = plan.name
        """The node's name, such as "s1"."""
        self.address = plan.client_address
        """The `ip:port` under which the other nodes know this one."""
        self.plan = links.reached(plan)
        """The node's configuration, with addresses that the test process can connect to."""
        self.data_dir = Path(plan.data_dir)
        """The directory for the node's data, which survives restarts."""
        self.log = log
        """The node's output, as in `node.log.wait_for("ready")`."""
        self.conditions = [(monotonic(), ProcessState.RUNNING)]
        """Every state that the node has been in, with the CLOCK_MONOTONIC time at which it began."""
        self.watchers: list[Callable[[Self], None]] = []
        """Callbacks that are called after each change of state."""
        self.disturbed = False
        """Whether anything has been done to the node since its first start."""
        self._power_seeds: list[int | None] = []
        """The seed of each power loss so far."""
        self._working_directory: str | None = None
        """The directory in which the process starts, or None for pytest's own."""
        self._on_progress = on_progress
        """Receives progress messages during a slow start."""
        self._triggers: set[object] = set()  # the armed faults that may hit any node at any moment
        self._triggering = Lock()  # held while a trigger checks the state of the node and changes it
        self._waking = Lock()  # held during a start or resume, when the process runs before its state says so
        self._causes: dict[float, str] = {}
        """For each change of state that an event has triggered, a clause that names it, by its time."""
        self._local_plan = plan
        """The configuration with the addresses that apply inside the node's own namespace."""
        self._program = program_of(cluster_program, plan.name)
        self._group = group_of(cluster_program, plan.name)
        """The nodes whose data must agree with this one's have the same group, even after an upgrade."""
        self._upgrade_times: list[float] = []
        """The CLOCK_MONOTONIC times at which the node's program was replaced."""
        self._on_fault = on_fault
        self._launcher = launcher
        self._links = links
        self._clock = NodeClock(plan.name, on_fault, self._disk_at_full_speed, links.time)
        self._disk: NodeDisk | None = None
        self._process: Process | None = None
        self._stopping: Process | None = None
        """The process that we have begun to stop, whose exit is therefore not a crash."""
        self._is_command = False
        """Whether the node runs an external command, whose server may not be the process that we started."""
        self._client = NodeClient()
        self._log_start = log.mark()
        self._log_searches: dict[str, LogFollower | None] = {}
        """The ongoing search for each pattern of `has_logged`, or None once it has been found."""

    def __repr__(self) -> str:
        return f"<{self.name} {self.address} {self.condition}>"

    @property
    def condition(self) -> ProcessState:
        """The state of the node's process, such as "running", "paused", "killed" or "crashed".

        Example:
            s1.kill()
            assert s1.condition == "killed"
        """
        return self.conditions[-1][1]

    @property
    def program(self) -> Program:
        """The program that the node runs: the cluster's, or the last one that was passed to `restart`.

        Example:
            not_upgraded = [node for node in cluster.nodes if node.program is not NEW]
        """
        return self._program

    @property
    def is_running(self) -> bool:
        """Whether the node has a process that is not paused.

        Example:
            survivors = [node for node in cluster.nodes if node.is_running]
        """
        return self.condition is ProcessState.RUNNING

    @property
    def process(self) -> Process:
        """The node's current process or, if it is down, its last one.

        Example:
            s1.process.signal(signal.SIGHUP)
        """
        assert self._process is not None, f"{self.name} was never started"
        return self._process

    def _launch(self) -> Launch:
        """Write the program's files, and return the description of the process for the launcher."""
        start = self._program.start(self._launch_plan())
        for name, text in start.files:
            file = self.data_dir / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
        if start.user:
            self.log.path.touch()  # A server may open it again, as /dev/stdout.
            names = [Path(name) for name, _ in start.files]
            created = [self.data_dir / path for name in names for path in (name, *name.parents)]
            hand_over([self.data_dir, self.log.path, *created], start.user)
        self._is_command = start.entry is None or bool(start.engine)
        self._working_directory = start.cwd
        launch = Launch(
            name=self.name,
            log_path=self.log.path,
            argv=start.argv,
            entry=start.entry,
            env=(*login_variables(start.user), *start.env) if start.user else start.env,
            user=start.user,
            cwd=start.cwd,
            preload=start.preload,
            mount_setup=self._disk.mount_step if self._disk and not start.engine else (),
            container=ContainerRef(start.engine, self.plan.container) if start.engine else None,
        )
        return self._links.place(launch)

    def _adopt_process(self, process: Process) -> None:
        """Take over the process that was started from `_launch`."""
        self.disturbed = self._process is not None
        self._process = process
        self._set_condition(ProcessState.RUNNING)

    def _adopt_container_port(self) -> str:
        """Switch to the port on which the ready container turned out to listen. Return any note about it."""
        report = ContainerReport.read(self.plan.stage_path)
        if report.port:
            if report.port != self._local_plan.port:
                self.address = f"{self._local_plan.host}:{report.port}"
                self._local_plan = _with_address(self._local_plan, self.address)
                self.plan = self._links.reached(_with_address(self.plan, self.address))
                self._client.discard()
            self._links.listening(self.name)  # This also starts forwarding the node's ports.
        return report.note

    def _retire(self) -> None:
        """Stop the node permanently, with SIGTERM if it is able to handle that."""
        is_responsive = self.is_running and self.process.is_alive
        self._stop(self.process.terminate if is_responsive else self.process.kill)
        self._clock.on_exit()
        self._set_condition(ProcessState.REMOVED)
        self.close()

    def _detect_crash(self) -> Exit | None:
        """If the process has exited unexpectedly, mark the node as crashed and return the exit, only once."""
        process = self.process
        end = process.exit
        if end is None or process is self._stopping or self.condition not in UP:
            return None
        if end.status == 0 and protocol.names_of_container(self._program):  # such as a migration job
            self._set_condition(ProcessState.DONE)
            self.close()
            return None
        self._on_exit(ProcessState.CRASHED)
        return end

    def _freeze(self) -> None:
        """Stop all processes for a power loss and return at once, so that several nodes can stop together."""
        if self.process.is_alive and self._stopping is not self.process:
            with self._expecting_silence():
                self._stopping = self.process
                freeze(lambda: self.process.live_pids)

    def _dump_stacks(self) -> None:
        """Make the process write its stacks to its log. Only Python programs that we forked support this."""
        if self.is_running and not self._is_command:
            self.process.signal(signal.SIGUSR1)

    def _check_disk(self) -> None:
        """Raise ProcessDied if the disk's server has exited, so that the node is not blamed for that."""
        if self._disk:
            self._disk.process.raise_if_dead()

    def _share_disk(self, home: NamespaceSpec) -> tuple[NamespaceSpec, tuple[str, ...]]:
        """Return the namespaces and the first step with which another command sees the node's disk.

        While the node is alive, the command shares its mount, because each mount has its own page cache.
        """
        if self._disk is None:
            return home, ()
        if self.process.is_alive:
            return structs.replace(home, mounts_pid=self.process.pid), self._disk.join_step
        return home, self._disk.mount_step

    def _check_cut(self, cut: str, *, concerns: bool) -> None:
        """Raise Unsupported if a cut would be wrong because this node's connections cannot be identified.

        The proxy at an advertised address identifies a caller by the process that owns its socket.

        Args:
            cut: The description of the cut.
            concerns: Whether the cut involves this node. If not, a server outside the node's process tree is
                harmless. One whose owner is unknown is not, because endpoints that are cut off reject it.
        """
        if not (protocol.advertises_proxy(self._program) and self._is_command and self.process.is_alive):
            return
        if not self.plan.doors:
            raise Unsupported(
                f"{cut}: {self.name} has no proxy at its advertised address, which needs Linux; "
                "make all nodes connect to {peers} or {links[NAME]}",
                Capability.DIAL_MAP,
            )
        server = self._server()
        harmless = (Holder.BY_ITSELF,) if concerns else (Holder.BY_ITSELF, Holder.BY_ANOTHER)
        if server is None or server.held in harmless:
            return
        raise Unsupported(
            f"{cut}: the connections of {self.name} cannot be identified: {server}; "
            "or make it connect to {peers} or {links[NAME]} instead of {nodes[NAME]}",
            Capability.DIAL_MAP,
        )

    def _startup_status(self, view: View | str) -> str:
        """Explain in one line why the node is not ready yet."""
        return self._wrong_address_hint() or summarize_view(view)

    def _wrong_address_hint(self) -> str:
        """Return advice if the node listens on an address other than the expected one, and "" otherwise."""
        hint = (
            self._wrong_address_in_namespace()
            if self._links.uses_namespaces
            else self._wrong_address_locally()
        )
        return hint or ""

    def _reset_for_reuse(self, mark: Mark) -> None:
        """Truncate the log to the mark and clear the node's history, so that the next test finds it new."""
        self.log.cut_back(mark)
        self._log_searches.clear()
        self._clear_history()

    def _clear_history(self) -> None:
        """Discard the record of what was done to the node, and the client that the last test used."""
        self.conditions[:] = [(monotonic(), self.condition)]
        self._causes.clear()
        self._power_seeds.clear()
        self._client.own_requests.clear()
        self._client.discard()

    def _restore_data(self, copy: Path) -> None:
        """Replace the node's data with a copy. The node must be down."""
        empty_directory(self.data_dir)
        copy_directory(copy, self.data_dir)

    def close(self) -> None:
        """Close the connections of the node's client."""
        self._client.close()

    def _launch_plan(self) -> NodePlan:
        """Return the node's current configuration, with the addresses that its own process uses."""
        local = self._local_plan
        return replace(
            self.plan, listen_address=local.listen_address, peer_address=local.peer_address, ports=local.ports
        )

    def _prepare_upgrade(self, program: Program, *, keeps_data: bool = True) -> None:
        """Raise ProgramError unless the node can be restarted with this program. The node is not affected."""
        prepare_upgrade(self._program, program, self._launch_plan(), self._on_progress, keeps_data=keeps_data)

    def _replace_program(self, program: Program) -> None:
        """Make the next start use another program, and record that. The node must be down."""
        self.process.discard()
        # Two versions often have the same name, which is that of their executable.
        is_same_name = program.name == self._program.name
        version = f"another version of {program.name}" if is_same_name else program.name
        self._program = program
        self._client.discard()
        self._upgrade_times.append(monotonic())
        facts = FaultFacts(FaultKind.UPGRADE, nodes=(self.name,), detail=version)
        record_instant_fault(f"upgrade {self.name} to {version}", self._on_fault, facts=facts)

    def _wrong_address_in_namespace(self) -> str | None:
        name, port = self.name, self._local_plan.port
        ip_by_port: dict[int, str] = {}
        with suppress(OSError, ValueError, KeyError):  # The port forwarder is gone, or has just been killed.
            ip_by_port = self._links.listening(name) or {}
        if ip_by_port.get(port) == LOCALHOST:
            return f"{name} listens only on {LOCALHOST}, which other hosts cannot reach; use 0.0.0.0"
        if port in ip_by_port or not ip_by_port:
            return None
        found = ", ".join(map(str, sorted(ip_by_port)))
        if protocol.ports_of(self._program).get(""):
            return f"{name} listens on port {found}, but not yet on {port}"
        return f"{name} listens on port {found}, but not on {port}; declare it with port= or `expose:`"

    def _wrong_address_locally(self) -> str | None:
        plan = self._local_plan
        listening = set(listening_addresses(self.process.live_pids))
        if not listening or (plan.host, plan.port) in listening or (ANY, plan.port) in listening:
            return None
        found = ", ".join(f"{ip}:{port}" for ip, port in sorted(listening))
        advice = "start it with {host} and {port}, or with netns=True and port="
        return f"{self.name} listens on {found}, but not on {plan.address}; {advice}"

    def _server(self) -> Server | None:
        """Return the owner of the socket at the node's address, or None if there is no need to check.

        In the node's own namespace, and for a program that we forked, it can only be the node itself.
        """
        if self._links.uses_namespaces or not self._is_command:
            return None
        return server_at(socket_address(self.plan.address), self.process.live_pids)

    def _set_condition(self: Self, condition: ProcessState, since: float | None = None) -> None:
        since = monotonic() if since is None else since
        if cause := current_cause():
            self._causes[since] = cause
        self.conditions.append((since, condition))
        for watcher in self.watchers:
            watcher(self)

    def _disk_at_full_speed(self) -> AbstractContextManager[None]:
        return self._disk.delays_suspended() if self._disk else nullcontext()

    def _stop(
        self,
        send_signal: Callable[[], None],
        while_waiting: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> Exit:
        """Signal the process and wait for its exit. Other threads do not take that exit for a crash."""
        with self._expecting_silence():
            self._stopping = self.process
            send_signal()
            with while_waiting():
                return self.process.wait(EXIT_REAL_S)

    @contextmanager
    def _expecting_silence(self) -> Iterator[None]:
        """Stop expecting probe responses before a signal is sent. Another thread may be verifying a cut."""
        self._links.set_condition(self.name, ProcessState.PAUSED)
        try:
            yield
        except BaseException:  # The process is still running.
            self._stopping = None
            if self.is_running:
                self._links.set_condition(self.name, ProcessState.RUNNING)
            raise

    def _on_exit(self, condition: ProcessState) -> None:
        self.disturbed = True
        self._clock.on_exit()
        self._set_condition(condition)
        self.close()
        self._links.node_died(self.name)


def _with_address(plan: NodePlan, address: str) -> NodePlan:
    return replace(plan, client_address=address, listen_address=address, peer_address=address)
