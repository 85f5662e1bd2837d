"""`Agent`: a nodecore client that runs in its own process, with its own links to every node (R21)."""

import json
import re
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.machine.logs.node_log import NodeLog
from cutheal.harness.machine.processes import Process
from cutheal.harness.machine.processes.process import EXIT_REAL_S, ProcessState
from cutheal.harness.machine.processes.process_fault import ProcessFault
from cutheal.harness.nodecore_program.agent_plan import AgentPlan
from cutheal.harness.nodecore_program.client import Instance, grouped_name, instance_from_json

# The agent's process reports these events as key=value lines in its log.
_SEES_EVENT = re.compile(r"^monotonic=(\S+) agent=\S+ event=sees service=(\S+) detail=(.*)$", re.MULTILINE)
_LISTENING_EVENT = r"event=listening service= detail="
_LOG_START = Mark(0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Sight:
    """An instance list that a subscriber has received.

    Example:
        sight = cluster.wait_until(lambda: agent.sees("orders"), bool, within_s=60)
        print(sight.instances, sight.how)

    Args:
        instances: The complete list, sorted by address.
        how: `push` or `poll`.
        node: The name of the node that sent it.
        at_s: The CLOCK_MONOTONIC time at which it arrived, in scaled seconds.
    """

    instances: tuple[Instance, ...]
    how: str
    node: str
    at_s: float


class Agent:
    """A client that registers instances, sends heartbeats for them, and subscribes to services.

    `Cluster.agent` starts one. It is an endpoint, so you can partition it like a node.

    Example:
        agent = cluster.agent("C1", services=["payments"])
        with cluster.isolate(agent):
            cluster.wait_until(lambda: s1.api.instances("payments"), [], within_s=120)
    """

    def __init__(self, plan: AgentPlan, log: NodeLog, process: Process) -> None:
        self.plan = plan
        """The agent's configuration."""
        self.name = plan.name
        """The agent's name, such as "C1"."""
        self.services = plan.services
        """The grouped names of the services in which it registers."""
        self.instances = tuple(Instance(plan.ip, plan.port + number) for number in range(plan.instances))
        """The instances that it registers in each of those services."""
        self.instance = self.instances[0]
        """The first of `instances`, which is usually the only one."""
        self.log = log
        """The agent's output."""
        self.process = process
        """The agent's process."""
        self.condition = ProcessState.RUNNING
        """The state of the process: "running", "paused" or "killed"."""

    def __repr__(self) -> str:
        return f"<{self.name} {self.instance} {self.condition}>"

    @property
    def is_running(self) -> bool:
        """Whether the agent's process is alive and not paused.

        Example:
            assert agent.is_running
        """
        return self.condition is ProcessState.RUNNING and self.process.is_alive

    @property
    def pid(self) -> int:
        """The ID of the agent's process.

        Example:
            print(psutil.Process(agent.pid).num_threads())
        """
        return self.process.pid

    def sees(self, service: str) -> Sight | None:
        """Return the latest instance list that the agent received for a service, or None before the first.

        Example:
            sight = cluster.wait_until(lambda: agent.sees("payments"), bool, within_s=60)
            print(sight.instances)
        """
        sights = self.sights(service)
        return sights[-1] if sights else None

    def sights(self, service: str) -> list[Sight]:
        """Return every push for a service, and every polled list that differed from the last, oldest first.

        Example:
            pushes = [sight for sight in agent.sights("payments") if sight.how == "push"]
        """
        wanted = grouped_name(service)
        return [
            self._sight(float(monotonic_s), json.loads(detail))
            for monotonic_s, name, detail in _SEES_EVENT.findall(self.log.since(_LOG_START))
            if name == wanted
        ]

    def wait_listening(self, *, within_s: float) -> dict[str, str]:
        """Wait until a subscriber can receive pushes, and return its UDP address for each node.

        `Cluster.agent` has already waited for this.

        Example:
            print(agent.wait_listening(within_s=10)["s1"])
        """
        line = self.log.wait_for(_LISTENING_EVENT, within_s=within_s)
        return dict(json.loads(line.partition("detail=")[2]))

    def kill(self) -> None:
        """Kill the agent with SIGKILL, and wait for it. Its heartbeats stop, and it deregisters nothing.

        Example:
            agent.kill()
            cluster.wait_until(lambda: s1.api.instances("payments"), [], within_s=120)
        """
        self.process.kill()
        self.process.wait(EXIT_REAL_S)
        self.condition = ProcessState.KILLED

    def pause(self) -> AbstractContextManager[None]:
        """Pause the agent with SIGSTOP. It sends no heartbeats until `resume`, or the end of a block.

        Example:
            with agent.pause():
                cluster.run_for(20)
        """
        self.process.pause()
        self.condition = ProcessState.PAUSED
        return ProcessFault(ProcessState.PAUSED, lambda: self.condition, self.resume)

    def resume(self) -> None:
        """Resume a paused agent with SIGCONT.

        Example:
            agent.pause()
            agent.resume()
        """
        self.process.resume()
        self.condition = ProcessState.RUNNING

    def _sight(self, monotonic_s: float, detail: dict[str, Any]) -> Sight:
        return Sight(
            instances=tuple(sorted(map(instance_from_json, detail["hosts"]))),
            how=detail["how"],
            node=detail["node"],
            at_s=monotonic_s / self.log.timeouts.time_scale,
        )
