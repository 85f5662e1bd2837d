"""`Node`: one member of a running cluster, as a test sees it."""

from contextlib import AbstractContextManager
from contextvars import ContextVar
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cutheal import lazy_types
from cutheal.execution.clock import monotonic_ns
from cutheal.harness.cluster.nodes.faults import NodeFaults
from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.lifecycle import NodeLifecycle
from cutheal.harness.cluster.nodes.state import UP, NodeState
from cutheal.harness.faults.active import ClockFault
from cutheal.harness.http.client import HttpClient
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Exit, Process
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.processes.process_fault import ProcessFault
from cutheal.harness.nodecore_program.node_members import NodecoreNodeMembers
from cutheal.harness.programs.data_view import with_fields
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Program, View
from cutheal.harness.resolver.clusters import Description

if TYPE_CHECKING:
    from collections.abc import Callable

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CONDITIONS_READ: ContextVar[set[str]] = ContextVar("conditions_read")
"""While it is set, it collects the names of the nodes whose `condition` is read."""

_FIRST_GUESSES = {
    "start": "restart(), which also starts a node that is down",
    "stop": "terminate() or kill()",
}


class Node(NodecoreNodeMembers):
    """One node of a cluster. It keeps its name, ports and links across any number of restarts.

    Example:
        s1 = cluster["s1"]
        s1.kill()
        cluster.wait_members(within_s=60)
        s1.restart()
    """

    def __init__(self, state: NodeState, launcher: Launcher) -> None:
        # These three are for cutheal itself. The other members are the interface for tests.
        self.state = state
        self.lifecycle = NodeLifecycle(state, launcher, self)
        self.injector = NodeFaults(state, self.lifecycle)
        self.name = state.name
        """The node's name, such as "s1"."""
        self.data_dir = state.data_dir
        """The directory for the node's data, which survives restarts."""
        self.log = state.log
        """The node's output, as in `node.log.wait_for("ready")`."""
        self.conditions = state.conditions
        """Every state that the node has been in, with the CLOCK_MONOTONIC time at which it began."""
        self.watchers: list[Callable[[Node], None]] = []
        """Callbacks that are called after each change of state."""
        state.on_change = self._notify_watchers

    if not TYPE_CHECKING:  # Type checkers would accept every name.

        def __getattr__(self, name: str) -> object:
            if name in _FIRST_GUESSES:
                raise AttributeError(f"a node has no {name}(); use {_FIRST_GUESSES[name]}")
            return object.__getattribute__(self, name)

    def __repr__(self) -> str:
        return f"<{self.name} {self.address} {self.condition}>"

    @property
    def address(self) -> str:
        """The `ip:port` under which the other nodes know this one.

        Example:
            assert s2.address in s1.view().sees
        """
        return self.state.address

    @property
    def plan(self) -> NodePlan:
        """The node's configuration, with addresses that the test process can connect to.

        Example:
            print(s1.plan.links["s2"])
        """
        return self.state.plan

    @plan.setter
    def plan(self, plan: NodePlan) -> None:
        self.state.plan = plan

    @property
    def disturbed(self) -> bool:
        """Whether anything has been done to the node since its first start.

        Example:
            assert not s1.disturbed
        """
        return self.state.disturbed

    @disturbed.setter
    def disturbed(self, disturbed: bool) -> None:
        self.state.disturbed = disturbed

    @property
    def condition(self) -> ProcessState:
        """The state of the node's process, such as "running", "paused", "killed" or "crashed".

        Example:
            s1.kill()
            assert s1.condition == "killed"
        """
        CONDITIONS_READ.get(set()).add(self.name)
        self.lifecycle.crashes.notice()
        return self.state.condition

    @property
    def program(self) -> Program:
        """The program that the node runs: the cluster's, or the last one that was passed to `restart`.

        Example:
            not_upgraded = [node for node in cluster.nodes if node.program is not NEW]
        """
        return self.state.spec.program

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
        return self.state.process

    @property
    def api(self) -> Any:
        """The client that the program's `connect` returns for this node. Its requests bypass all cuts.

        It is created on first use. If `connect` itself opens a connection, it is recreated after a restart.

        Example:
            s1.api.post("/messages", "hello")
        """
        api = self.state.client.get(self.state.spec.program, self.plan)
        if not isinstance(api, HttpClient):  # That client records each of its requests itself.
            self.state.client.own_requests.record(monotonic_ns())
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
        return self.state.links.require_hosts(f"{self.name}.port_of({port})").port_of(self.name, port)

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
            assert s1.view().digest == s2.view().digest
        """
        with outside_hosts():
            return self._in_group(self.state.spec.program.view(self))

    def view_or_reason(self) -> View | str:
        """Like `view`, but return the reason as a string if the node does not respond.

        Example:
            print(s1.view_or_reason())
        """
        view = self.lifecycle.view_or_reason(with_data=True)
        return self._in_group(view) if isinstance(view, View) else view

    def has_logged(self, pattern: str) -> bool:
        """Return whether the current process has logged a line that matches a regular expression.

        Example:
            cluster.wait_until(lambda: s1.has_logged("became leader"), True, within_s=60)
        """
        return self.state.has_logged(pattern)

    def kill(self) -> AbstractContextManager[None]:
        """Send SIGKILL to all of the node's processes, and wait until they are gone.

        Until the node is restarted, connections to it are refused. If it had crashed before, the next wait
        or the end of the test still reports that.

        Example:
            s1.kill()

            with s2.kill():  # The end of the block restarts it.
                cluster.run_for(30)

        Raises:
            Unsupported: The server is not among the node's processes, as when a command starts a container.
            ProcessesSurvived: Something is still listening on one of the node's ports.
            WaitTimeout: A process did not exit. The message names it.
        """
        self.lifecycle.crashes.accept_own_kill()
        self.injector.kill()
        return ProcessFault(ProcessState.KILLED, lambda: self.condition, self.restart)

    def terminate(self) -> Exit:
        """Send SIGTERM to all of the node's processes, wait for them, and return the exit. See `kill`.

        A ready-made server is stopped as its own service stops it, such as PostgreSQL by a fast shutdown.

        Example:
            assert s1.terminate().status == 0
        """
        return self.injector.terminate()

    def pause(self) -> AbstractContextManager[None]:
        """Send SIGSTOP to all of the node's processes. Its connections stay open, but it does not respond.

        Example:
            with s1.pause():  # Without a block, it stays paused until `resume`.
                cluster.run_for(30)

        Raises:
            Unsupported: The server is not among the node's processes, as when a command starts a container.
        """
        self.injector.pause()
        return ProcessFault(ProcessState.PAUSED, lambda: self.condition, self.resume)

    def resume(self) -> None:
        """Send SIGCONT to all of the node's processes.

        Example:
            s1.pause()
            s1.resume()
        """
        self.injector.resume()

    def restart(self, *, wipe: bool = False, program: Description | None = None) -> None:
        """Kill the node if it is up, start it again on the same ports, and wait until it is ready.

        A node may need the others to become ready. So while a link is cut, another node is paused or down, or
        a trigger is armed, this returns as soon as the process is running. Otherwise, a wiped or upgraded
        node of a ready-made system has also joined the others again.

        Example:
            s1.restart(wipe=True)

            s2.terminate()  # a clean shutdown, as before a planned upgrade
            s2.restart(program=NEW_VERSION)

        Args:
            wipe: Whether to empty the data directory first. A node that votes then forgets its vote and the
                writes that it acknowledged, which consensus protocols do not allow for.
            program: Another version to run from now on, with the same data directory and addresses. A
                container is replaced, and keeps only its volumes. From a mapping, such as `Compose(...)`, the
                node takes the program with its own name, and likewise from a ready-made system.

        Raises:
            ProgramError: `program` needs another network setup than the node has, or its executable is
                missing. Nothing was stopped.
            Unsupported: The server is not among the node's processes, as when a command starts a container.
            ProcessesSurvived: Something is still listening on one of the node's ports. Nothing was started.
            ProcessDied: The node exited while starting.
            WaitTimeout: The node did not become ready in time.
        """
        self.injector.restart(wipe=wipe, program=program)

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
        return self.injector.skew_clock(wrong)

    @property
    def disk(self) -> lazy_types.NodeDisk:
        """The simulated disk that holds `data_dir`, with methods that inject disk faults.

        Example:
            with s1.disk.full():
                cluster.run_for(10)

        Raises:
            Unsupported: The cluster was not created with `disk=True`.
        """
        return self.injector.disk()

    @disk.setter
    def disk(self, disk: lazy_types.NodeDisk) -> None:
        self.state.disk = disk
        disk.is_down = lambda: self.condition not in UP

    def lose_power(self, seed: int | None = None) -> lazy_types.LostPower:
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
        return self.injector.lose_power(seed)

    def close(self) -> None:
        """Close the connections of the node's client.

        Example:
            s1.close()
        """
        self.state.client.close()

    def _in_group(self, view: View) -> View:
        return with_fields(view, cluster=family) if (family := self.state.spec.family) else view

    def _notify_watchers(self) -> None:
        for watcher in self.watchers:
            watcher(self)
