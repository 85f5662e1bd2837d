"""`Node`: one member of a running cluster, and the process, clock and disk faults that a test can give it."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from cutheal._compat.members import with_released_members
from cutheal.clock import monotonic, monotonic_ns
from cutheal.harness.cluster.leaders.leader import RaftView, raft_view
from cutheal.harness.cluster.nodes.data_directory import empty_directory
from cutheal.harness.cluster.nodes.disk import NodeDisk
from cutheal.harness.cluster.nodes.node_base import UP, NodeBase
from cutheal.harness.cluster.nodes.startup import (
    boot_timeout_hint,
    boot_timeout_s,
    last_log_line,
    with_progress,
)
from cutheal.harness.faults.fault import ClockFault, require_integer
from cutheal.harness.http.client import HttpClient
from cutheal.harness.machine.disks.disk_control import LostPower
from cutheal.harness.machine.disks.mount import can_attach_for
from cutheal.harness.machine.processes import Exit, ProcessDied
from cutheal.harness.machine.processes.engine import find_engine
from cutheal.harness.machine.processes.logs import LogFollower
from cutheal.harness.machine.processes.ports import check_refused
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.processes.server_owner import Holder
from cutheal.harness.machine.processes.waiting import wait_for
from cutheal.harness.programs import protocol
from cutheal.harness.programs.protocol import Capability, Unsupported, View
from cutheal.harness.programs.upgrade import NewProgram, new_program_of

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


@with_released_members
class Node(NodeBase):
    """One node of a cluster. It keeps its name, ports and links across any number of restarts.

    Example:
        s1 = cluster["s1"]
        s1.kill()
        cluster.wait_members(within_s=60)
        s1.restart()
    """

    @property
    def api(self) -> Any:
        """The client that the program's `connect` returns for this node. Its requests bypass all cuts.

        It is created on first use. If `connect` itself opens a connection, it is recreated after a restart.

        Example:
            s1.api.post("/messages", "hello")
        """
        api = self._client.get(self._program, self.plan)
        if not isinstance(api, HttpClient):  # That client records each of its requests itself.
            self._client.own_requests.record(monotonic_ns())
        return api

    @property
    def host(self) -> str:
        """The IP address at which the test reaches the node.

        Example:
            client = redis.Redis(host=s1.host, port=s1.port)
        """
        return self.plan.host

    @property
    def port(self) -> int:
        """The port at which the test reaches the node.

        Example:
            socket.create_connection((s1.host, s1.port))
        """
        return self.plan.port

    def port_of(self, port: int) -> int:
        """Return the port on localhost that is forwarded to a port in the node's namespace, bypassing cuts.

        Example:
            psycopg.connect(host="localhost", port=s1.port_of(5432))

        Raises:
            Unsupported: The cluster is not in namespace mode, so the node's ports are on localhost already.
        """
        return self._links.port_of(self.name, port)

    @property
    def pid(self) -> int:
        """The ID of the node's current process or, if it is down, of its last one.

        Example:
            print(psutil.Process(s1.pid).memory_info())
        """
        return self.process.pid

    @property
    def members_file(self) -> Path:
        """The file from which the node reads the members of its cluster.

        Example:
            assert s2.address in s1.members_file.read_text()
        """
        return Path(self.plan.members_file)

    def view(self) -> View:
        """Query the node for its readiness, healthy members and data. The query bypasses all cuts.

        Example:
            assert s1.view().data == s2.view().data
        """
        return self._in_group(self._program.view(self))

    def view_or_reason(self) -> View | str:
        """Like `view`, but return the reason as a string if the node does not respond.

        Example:
            print(s1.view_or_reason())
        """
        view = protocol.view_or_reason(self._program, self)
        return self._in_group(view) if isinstance(view, View) else view

    @property
    def raft(self) -> RaftView:
        """The node's current Raft state. The query bypasses all cuts.

        Example:
            cluster.wait_until(lambda: s1.raft.leader, "s2", within_s=60)

        Raises:
            Unsupported: The cluster was not created with `cp=True`.
            ApiError: The node responded with an error.
            Unreachable: The node did not respond.
        """
        call = f"{self.name}.raft"
        protocol.require(self._program, Capability.CP, call)
        if not self.plan.raft_address:
            raise Unsupported(f"{call}: this cluster does not run the CP protocol; create it with cp=True")
        return raft_view(self.api.raft(), self._names_by_address())

    def raft_or_reason(self) -> RaftView | str:
        """Like `raft`, but return the reason as a string if the node does not respond.

        Example:
            print(s1.raft_or_reason())
        """
        try:
            return self.raft
        except self._program.no_answer as error:
            return str(error) or type(error).__name__

    def has_logged(self, pattern: str) -> bool:
        """Return whether the current process has logged a line that matches a regular expression.

        Example:
            cluster.wait_until(lambda: s1.has_logged("became leader"), True, within_s=60)
        """
        search = self._log_searches.setdefault(pattern, LogFollower(self.log.path, self._log_start))
        if search and search.find(pattern) is not None:
            self._log_searches[pattern] = None
        return self._log_searches[pattern] is None

    def kill(self) -> None:
        """Send SIGKILL to all of the node's processes, and wait until they are gone.

        Until the node is restarted, connections to it are refused.

        Example:
            s1.kill()

        Raises:
            Unsupported: The server is not among the node's processes, as when a command starts a container.
            ProcessesSurvived: Something is still listening on one of the node's ports.
            WaitTimeout: A process did not exit. The message names it.
        """
        self._require(Capability.KILL, "kill")
        # A slow sync may finish only after the signal, or the node could still acknowledge that write.
        self._stop(self.process.kill, while_waiting=self._disk_at_full_speed)
        self._on_exit(ProcessState.KILLED)
        self._check_ports_closed()

    def terminate(self) -> Exit:
        """Send SIGTERM to all of the node's processes, wait for them, and return the exit. See `kill`.

        Example:
            assert s1.terminate().status == 0
        """
        end = self._stop(self.process.terminate)
        self._on_exit(ProcessState.TERMINATED)
        self._check_ports_closed()
        return end

    def pause(self) -> None:
        """Send SIGSTOP to all of the node's processes. Its connections stay open, but it does not respond.

        Example:
            s1.pause()
            cluster.run_for(30)
            s1.resume()

        Raises:
            Unsupported: The server is not among the node's processes, as when a command starts a container.
        """
        self._require(Capability.PAUSE, "pause")
        with self._expecting_silence(), self._clock.lock, self._disk_at_full_speed():
            self.process.pause()
            self._clock.is_paused = True
        self.disturbed = True
        self._set_condition(ProcessState.PAUSED)

    def resume(self) -> None:
        """Send SIGCONT to all of the node's processes.

        Example:
            s1.pause()
            s1.resume()
        """
        with self._waking:
            with self._clock.lock:
                resumed_at = monotonic()
                self.process.resume()
                self._clock.is_paused = False
            self._set_condition(ProcessState.RUNNING, resumed_at)
            self._links.set_condition(self.name, self.condition)

    def restart(self, *, wipe: bool = False, program: NewProgram | None = None) -> None:
        """Kill the node if it is up, start it again on the same ports, and wait until it is ready.

        A node may need the others to become ready. So while a link is cut, another node is paused or down, or
        a trigger is armed, this returns as soon as the process is running.

        Example:
            s1.restart(wipe=True)

            s2.terminate()  # a clean shutdown, as before a planned upgrade
            s2.restart(program=NEW_VERSION)

        Args:
            wipe: Whether to empty the data directory first. A Raft member then forgets its vote and the
                entries that it acknowledged, which Raft does not allow for. nodecore keeps its AP data only
                in memory, and loses it either way.
            program: Another version to run from now on, with the same data directory and addresses. A
                container is replaced, and keeps only its volumes. From a mapping, such as `Compose(...)`, the
                node takes the program with its own name.

        Raises:
            ProgramError: `program` needs another network setup than the node has, or its executable is
                missing. Nothing was stopped.
            Unsupported: The server is not among the node's processes, as when a command starts a container.
            ProcessesSurvived: Something is still listening on one of the node's ports. Nothing was started.
            ProcessDied: The node exited while starting.
            WaitTimeout: The node did not become ready in time.
        """
        self._start_again(wipe=wipe, program=program)
        self._await_restart()

    def _start_again(self, *, wipe: bool = False, program: NewProgram | None = None) -> None:
        """Like `restart`, but return as soon as the process is running."""
        self._require(Capability.RESTART, "restart")
        self._check_disk()
        new_program = self._program if program is None else new_program_of(program, self.name)
        is_upgrade = new_program is not self._program
        if is_upgrade:
            self._prepare_upgrade(new_program, keeps_data=not wipe)
        if self.condition in UP:
            self.kill()
        else:
            self._check_ports_closed()
        if wipe:
            self.process.wipe()
            if self._disk:
                self._disk.forget()
            empty_directory(self.data_dir)
        if is_upgrade:
            self._replace_program(new_program)
        self._log_start = self.log.mark()
        self._log_searches.clear()
        if self._links.uses_namespaces:
            self._links.require_hosts("restart").power_on(self.name)
        with self._waking:
            self._adopt_process(self._launcher.spawn(self._launch()))
            self._links.node_started(self.name)

    def clock(self, wrong: str) -> ClockFault:
        """Skew the node's wall clock, until the returned fault is healed or the node exits.

        Example:
            with s1.clock("+30s"):
                cluster.run_for(10)

        Args:
            wrong: The skew. It is an offset such as "+30s", a rate such as "x1.01", or both, as in
                "-1h x0.5". The units are `ms`, `s`, `m`, `h` and `d`, and are not scaled.

        Raises:
            Unsupported: The node's processes read the time in a way that cutheal cannot intercept.
            ValueError: The skew is malformed, or the node is not running.
        """
        self._require(Capability.PAUSE, "clock")
        if not self.is_running:
            raise ValueError(f"{self.name} is {self.condition}: only a running node has a clock")
        self.disturbed = True
        return self._clock.add_skew(self.process, wrong)

    @property
    def disk(self) -> NodeDisk:
        """The simulated disk that holds `data_dir`, with methods that inject disk faults.

        Example:
            with s1.disk.full():
                cluster.run_for(10)

        Raises:
            Unsupported: The cluster was not created with `disk=True`.
        """
        self._check_not_removed()
        if self._disk is None:
            if protocol.names_of_container(self._program) and not can_attach_for(find_engine()):
                raise Unsupported(
                    "mounting a disk for a container needs root or rootless Podman; "
                    "run the test with one of those, or start the program with Command([...])",
                    call=f"{self.name}.disk",
                )
            raise Unsupported("this cluster has no disks; create it with disk=True", call=f"{self.name}.disk")
        self._check_disk()
        self.disturbed = True  # We cannot see what the caller does with it.
        return self._disk

    @disk.setter
    def disk(self, disk: NodeDisk) -> None:
        self._disk = disk
        disk.is_down = lambda: self.condition not in UP

    def lose_power(self, seed: int | None = None) -> LostPower:
        """Stop the node instantly, and discard every write that it made since the file's last sync.

        In namespace mode the node sends no FIN or RST, and its host stays silent until `restart`.

        Example:
            assert s1.lose_power()
            s1.restart()

        Args:
            seed: With a seed, a random subset of those writes survives, in any order, and the last of them
                may be torn.

        Returns:
            What was lost. It is false if nothing was, in which case the power loss has tested nothing.

        Raises:
            Unsupported: The cluster was not created with `disk=True`.
            ValueError: The seed is not an integer.
        """
        self._check_power(seed)
        self._block_io()
        self._freeze()
        with self._disk_at_full_speed():  # Pending disk calls fail now, when no thread can observe that.
            self._stop(self.process.kill)
        if self._links.uses_namespaces:
            self._links.require_hosts("lose_power").drop_sockets(self.name)
        self._power_seeds.append(seed)
        self._on_exit(ProcessState.POWERED_OFF)
        lost = self.disk.lose_power(seed)
        self._check_ports_closed()
        return lost

    def _check_power(self, seed: int | None) -> None:
        """Raise the errors of `lose_power` without changing anything. cutheal calls this itself."""
        self.disk  # noqa: B018 - this raises if there is none
        if seed is not None:
            require_integer("seed", seed)
        self._require(Capability.KILL, "lose_power")

    def _block_io(self) -> None:
        """Let nothing more reach the disk or the network, as the first step of a power loss.

        To the node, its calls only seem to be slow. cutheal calls this itself.
        """
        if self._links.uses_namespaces:
            self._links.require_hosts("lose_power").power_off(self.name)
        self.disk.begin_to_lose_power()

    def _dial_instances(self, links: tuple[tuple[str, str], ...]) -> None:
        """Route health checks through (instance address, link address) pairs. `probe_links` calls this."""
        self.plan = replace(self.plan, probe_dial=links)
        if self.is_running:
            self.api.dial_instances(dict(links), self.plan.identity)

    def _in_group(self, view: View) -> View:
        return replace(view, cluster=self._group) if self._group else view

    def _names_by_address(self) -> dict[str, str]:
        """Map the advertised address of each node, including this one, to its name."""
        names_by_link = {str(link): name for name, link in self.plan.links.items()}
        return {self.address: self.name} | {address: names_by_link[link] for address, link in self.plan.dial}

    def _require(self, capability: Capability, method: str) -> None:
        """Raise Unsupported unless a fault on the node's processes would reach its server."""
        call = f"{self.name}.{method}()"
        self._check_not_removed()
        protocol.require(self._program, capability, call)
        if self.condition in UP and self._stopping is not self.process:
            server = self._server()
            if server and server.held is Holder.BY_ANOTHER:
                raise Unsupported(f"{call} would affect the command but not its server: {server}", capability)

    def _check_not_removed(self) -> None:
        if self.condition is ProcessState.REMOVED:
            raise ValueError(f"{self.name} was removed from its cluster; cluster.add_node() makes a new node")

    def _check_ports_closed(self) -> None:
        # In a namespace, all processes end with the first. This call updates the forwarded ports to match.
        self._links.listening(self.name)
        plan = self.plan
        addresses = {plan.address, plan.peer_address, plan.raft_address, *plan.ports.values()}
        check_refused(sorted(addresses - {""}))

    def _await_restart(self) -> None:
        """Wait until the node is ready, unless an active or armed fault may keep it from that."""
        if self._links.no_faults_active() and not self._triggers:
            try:
                self._wait_ready()
            except ProcessDied:
                self._detect_crash()  # It is reported here, and must not be again at the end of the test.
                raise

    def _wait_ready(self) -> None:
        timeouts = self.log.timeouts
        program = self._program

        def is_ready(view: View | str) -> bool:
            return isinstance(view, View) and view.ready

        def describe(view: View | str) -> str:
            return self._startup_status(view) + last_log_line(self.name, self.log)

        wait_for(
            f"{self.name} {program.ready_when}",
            lambda: protocol.view_or_reason(self._program, self, with_data=False),
            with_progress(is_ready, self.name, describe, self._on_progress),
            timeouts.real_s(boot_timeout_s(self._program, timeouts.time_scale)),
            describe=lambda view: describe(view) + boot_timeout_hint(program),
            interrupt=self.process.raise_if_dead,
            stalled_s_since=timeouts.stalled_s_since,
        )
        self._adopt_container_port()
