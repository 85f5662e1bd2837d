"""What is known about one node: its addresses, its program, its process, and what has been done to it."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from threading import Event, Lock
from typing import TYPE_CHECKING, NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.client import NodeClient
from cutheal.harness.cluster.nodes.clock import NodeClock
from cutheal.harness.faults.active import FaultCallback
from cutheal.harness.faults.cause import current_cause, in_maintenance
from cutheal.harness.machine.logs.logs import LogFollower, Mark
from cutheal.harness.machine.logs.node_log import NodeLog
from cutheal.harness.machine.processes import Process
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.network.interface import Network
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.node_plan import NodePlan

if TYPE_CHECKING:
    from cutheal.harness.cluster.nodes.disk import NodeDisk

UP = (ProcessState.RUNNING, ProcessState.PAUSED)
"""The states in which a node has a process."""


class Outage(NamedTuple):
    """A period of CLOCK_MONOTONIC in which a node was paused or down. `until` is None while it lasts."""

    condition: ProcessState
    since: float
    until: float | None


class NodeState:
    """The data that a node's lifecycle and its faults share. `Node` shows a part of it to tests."""

    is_command = False
    """Whether the node runs an external command, whose server may not be the process that we started."""
    is_told_port = False
    """Whether the arguments, variables or files of its process have its port."""
    disturbed = False
    """Whether anything has been done to the node since its first start."""

    def __init__(
        self,
        plan: NodePlan,
        spec: NodeSpec,
        links: Network,
        log: NodeLog,
        on_fault: FaultCallback,
        on_progress: Callable[[str], None],
    ) -> None:
        self.name = plan.name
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
        self.on_change: Callable[[], None] = lambda: None
        """Called after each change of `condition`."""
        self.power_seeds: list[int | None] = []
        """The seed of each power loss so far."""
        self.working_directory: str | None = None
        """The directory in which the process starts, or None for pytest's own."""
        self.on_progress = on_progress
        """Receives progress messages during a slow start."""
        self.armed_triggers: set[object] = set()  # the armed faults that may hit any node at any moment
        self.triggering = Lock()  # held while a trigger checks the state of the node and changes it
        self.waking = Lock()  # held during a start or resume, when the process runs before its state says so
        self.causes: dict[float, str] = {}
        """For each change of state that an event has triggered, a clause that names it, by its time."""
        self.maintenance_times: set[float] = set()  # of the changes of state that are cutheal's own work
        self.local_plan = plan
        """The configuration with the addresses that apply inside the node's own namespace."""
        self.part = spec.part
        """The whole system that it belongs to, with its present members."""
        self.specs = [spec]
        """What the node has run, in order. Each upgrade adds one."""
        self.wipe_times: set[float] = set()  # of the changes of state after which its data was removed
        self.upgrade_times: list[float] = []
        """The CLOCK_MONOTONIC times at which the node's program was replaced."""
        self.on_fault = on_fault
        self.links = links
        self.clock = NodeClock(plan.name, on_fault, self.disk_at_full_speed, links.time)
        self.disk: NodeDisk | None = None
        self.last_process: Process | None = None
        self.stopping: Process | None = None
        """The process that we have begun to stop, whose exit is therefore not a crash."""
        self.closed = Event()
        self.restarting = Lock()  # held while the restart policy checks the state of the node and starts it
        self.client = NodeClient()
        self.log_start = log.mark()
        self.fault_marks: list[tuple[float, Mark]] = []
        """The CLOCK_MONOTONIC time just before each fault of the cluster, and the end of the log then."""
        self.log_searches: dict[str, LogFollower | None] = {}
        """The ongoing search for each pattern of `has_logged`, or None once it has been found."""

    @property
    def spec(self) -> NodeSpec:
        """What the node runs now."""
        return self.specs[-1]

    @property
    def condition(self) -> ProcessState:
        """The state of the node's process, such as "running", "paused", "killed" or "crashed"."""
        return self.conditions[-1][1]

    @property
    def is_running(self) -> bool:
        """Whether the node has a process that is not paused."""
        return self.condition is ProcessState.RUNNING

    @property
    def is_closed(self) -> bool:
        """Whether the cluster has begun to stop all of its processes. From then on, `process` is final."""
        return self.closed.is_set()

    @is_closed.setter
    def is_closed(self, is_closed: bool) -> None:
        assert is_closed, "a cluster is never reopened"
        with self.restarting:
            self.closed.set()

    @property
    def process(self) -> Process:
        """The node's current process or, if it is down, its last one."""
        assert self.last_process is not None, f"{self.name} was never started"
        return self.last_process

    def settled_condition(self) -> ProcessState:
        """Return `condition`, after waiting for another thread that is starting or resuming the node."""
        with self.waking:
            return self.condition

    def set_condition(self, condition: ProcessState, since: float | None = None) -> None:
        """Record a change of state, and the event that has triggered it if there is one."""
        since = monotonic() if since is None else since
        if cause := current_cause():
            self.causes[since] = cause
        if in_maintenance() and condition is not ProcessState.CRASHED:
            self.maintenance_times.add(since)
        self.conditions.append((since, condition))
        self.on_change()

    def outages(self) -> list[Outage]:
        """Return the periods in which a fault kept the node from running, without those of maintenance."""
        changes = list(self.conditions)
        ends = [*(since for since, _ in changes[1:]), None]
        return [
            Outage(condition, since, until)
            for (since, condition), until in zip(changes, ends, strict=True)
            if condition.is_fault and since not in self.maintenance_times
        ]

    def disk_at_full_speed(self) -> AbstractContextManager[None]:
        """Suspend a slow disk, because a process that waits for one cannot be stopped."""
        return self.disk.delays_suspended() if self.disk else nullcontext()

    def has_logged(self, pattern: str) -> bool:
        """Return whether the current process has logged a line that matches a regular expression."""
        searches = self.log_searches  # A restart in another thread replaces it.
        search = searches.setdefault(pattern, LogFollower(self.log.path, self.log_start))
        if search and search.find(pattern) is not None:
            searches[pattern] = None
        return searches[pattern] is None

    def first_fault_mark(self, since: float) -> Mark | None:
        """Return where the log ended at the first fault after a CLOCK_MONOTONIC time, if there was one."""
        return next((mark for time, mark in self.fault_marks if time >= since), None)

    def clear_history(self) -> None:
        """Discard the record of what was done to the node, and the client that the last test used."""
        self.conditions[:] = [(monotonic(), self.condition)]
        self.causes.clear()
        self.fault_marks.clear()
        self.maintenance_times.clear()
        self.wipe_times.clear()
        self.power_seeds.clear()
        self.client.own_requests.clear()
        self.client.discard()
