"""Executes commands on a running cluster, for both the prompt and the control API.

Commands that change the cluster run one at a time. `ask` and `save` can be slow, so they do not block other
commands. Every command except a query is published with its result as an event, whichever front end sent it.

The JSON keys here are part of the control API: `order` is the command with its arguments, `by` is the front
end, `said` is the message for the user, and `parties` are the cluster's endpoints.
"""

import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.leaders.leader_finder import LeaderSurvey
from cutheal.harness.cluster.leaders.roles import RoleNotResolved
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.state import UP
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.catalog import PauseNode
from cutheal.harness.faults.commands import FailOver, Heal, RemoveNode, Resume
from cutheal.harness.faults.model import Fault
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.faults.roles import Assignment, describe_assignment
from cutheal.harness.interactive.cluster_watcher import ClusterWatcher
from cutheal.harness.interactive.command_json import MalformedCommand
from cutheal.harness.interactive.live_events import JsonObject
from cutheal.harness.interactive.node_requests import ALL_NODES, AskNode, NodeResponse, send_request
from cutheal.harness.interactive.queries import ShowLeader, ShowLogs, describe_leader, read_log
from cutheal.harness.interactive.recorded_session import ClusterSetup, ExecutedCommand
from cutheal.harness.interactive.saving import BadFile, Save, SaveResult, save_as_test
from cutheal.harness.machine.disks.disk_control import LostPower, describe_loss
from cutheal.harness.machine.processes import Exit
from cutheal.harness.machine.processes.process_fault import ProcessFault
from cutheal.harness.programs.protocol import BadSpec, Unsupported

USER_ERRORS = (ValueError, KeyError, Unsupported, BadSpec, RoleNotResolved)
"""Exceptions that reject a command before it changes anything, such as for an unknown node."""

_Effect = Exit | LostPower | Mapping[str, LostPower] | ProcessFault | None
_CommandResult = ActiveFault | NodeResponse | SaveResult | Node | _Effect


class Console:
    """Executes commands on a cluster, and records them so that they can be saved as a test.

    Example:
        console.execute(parse_json_command('{"command": "kill", "node": "s1"}'))
    """

    def __init__(self, cluster: Cluster, watcher: ClusterWatcher, setup: ClusterSetup) -> None:
        self.cluster = cluster
        self.events = watcher.events
        self._watcher = watcher
        self._roles = watcher.roles
        self._setup = setup
        self._executed: list[ExecutedCommand] = []
        self._cluster_lock = threading.Lock()
        self._save_lock = threading.Lock()

    def execute(self, command: ClusterCommand, front_end: str = "http") -> JsonObject:
        """Execute a command and return its event. It raises what the same call in a test would raise."""
        event: JsonObject = {"command": command.name, "order": msgspec.to_builtins(command), "by": front_end}
        start_ms = self._watcher.now_ms()
        event |= {"at_ms": start_ms, "until_ms": start_ms}
        if isinstance(command, ShowLeader | ShowLogs):
            return event | self._answer_query(command) | {"until_ms": self._watcher.now_ms()}
        lock = nullcontext() if isinstance(command, AskNode | Save) else self._cluster_lock
        try:
            with lock:
                event |= self._resolve_and_run(command)
        except BaseException as error:
            event |= describe_error(error) | {"until_ms": self._watcher.now_ms()}
            raise
        finally:
            self._watcher.publish_members()
            self.events.add("order", **event)
        return event

    def state(self) -> JsonObject:
        """Return the cluster's current nodes and active faults, as `GET /cluster` does."""
        last_event = self.events.last_number  # It is read first, so that the state includes this event.
        nodes = [
            {
                "name": node.name,
                "address": str(node.address),
                "condition": str(node.condition),
                "pid": node.pid,
                "log": str(node.log.path),
            }
            for node in self.cluster.nodes
        ]
        return {
            "event": last_event,
            "now_ms": self._watcher.now_ms(),
            "speed": self._watcher.speed,
            "nodes": nodes,
            "parties": self.cluster.names,
            "faults": [self._watcher.describe_fault(fault) for fault in self._active_faults()],
        }

    def _active_faults(self) -> list[ActiveFault]:
        return [fault for fault in self.cluster.faults if fault.ended is None]

    def _answer_query(self, query: ShowLeader | ShowLogs) -> JsonObject:
        if isinstance(query, ShowLeader):
            return describe_leader(self._roles)
        query, _ = self._roles.resolve(query)
        return read_log(self.cluster, query)

    def _resolve_and_run(self, command: ClusterCommand) -> JsonObject:
        """Run a command on the nodes that its roles stand for, and return the fields of its event."""
        if isinstance(command, Fault) and command.needs_disk and not self._setup.has_disks:
            raise Unsupported("the nodes have no simulated disks; run `cutheal up --disk`", call=command.name)
        command, assignment = self._resolve(command)
        if isinstance(command, PauseNode | Resume):
            condition = self.cluster.parts.deployment[command.node].condition
            if condition not in UP:
                raise ValueError(f"cannot {command.name} {command.node}, which is {condition}; restart it")
        roles = self._roles.survey_for(self._nodes_affected_by(command))
        if isinstance(command, AskNode) and command.node == ALL_NODES and ALL_NODES not in self.cluster.names:
            return self._ask_all_nodes(command, roles)
        fields = self._run(command, roles)
        if role_names := describe_assignment(assignment):
            fields["said"] += f" ({role_names})"
            fields["roles"] = {role: list(nodes) for role, nodes in assignment.items()}
        return fields

    def _nodes_affected_by(self, command: ClusterCommand) -> list[str]:
        """Return the nodes that a command names. A failover names none, but affects a whole system."""
        if not isinstance(command, FailOver):
            return command.targets
        if command.target is None:
            return [node.name for node in self.cluster.nodes]
        return self.cluster.parts.deployment.with_systems_expanded([command.target])

    def _resolve(self, command: ClusterCommand) -> tuple[ClusterCommand, Assignment]:
        try:
            return self._roles.resolve(command)
        except ConditionNotMet as error:  # No leader was elected, so nothing has been done.
            raise RoleNotResolved.because(str(error)) from None

    def _ask_all_nodes(self, request: AskNode, roles: LeaderSurvey) -> JsonObject:
        """Send a request to all nodes at once, so that the timeouts of paused nodes do not add up."""
        names = [node.name for node in self.cluster.nodes]
        with ThreadPoolExecutor(max(1, len(names)), thread_name_prefix="cutheal-ask") as pool:
            results = pool.map(lambda name: self._run(replace(request, node=name), roles), names)
            by_node = dict(zip(names, results, strict=True))
        return {
            "said": "\n".join(f"{name}: {fields['said']}" for name, fields in by_node.items()),
            "answers": {name: fields["answer"] for name, fields in by_node.items()},
            "until_ms": self._watcher.now_ms(),
        }

    def _run(self, command: ClusterCommand, roles: LeaderSurvey) -> JsonObject:
        """Run a command that names no role, and record it for `save`."""
        start_ms = self._watcher.now_ms()
        earlier_fault_count = len(self.cluster.faults)
        result = self._dispatch(command)
        end_ms = self._watcher.now_ms()
        fields = self._describe_result(command, result)
        if isinstance(command, FailOver):  # It returns the successor, and not the cut that it may have made.
            for number, fault in enumerate(self.cluster.faults, start=1):
                if number > earlier_fault_count and fault.edges:
                    fields["fault"] = number
        if not isinstance(command, Save):
            executed = ExecutedCommand(
                command,
                start_real_ms=start_ms / self._watcher.speed,
                end_real_ms=end_ms / self._watcher.speed,
                fault_number=fields.get("fault"),
                response=result if isinstance(result, NodeResponse) else None,
                roles=roles,
            )
            self._executed.append(executed)
        return fields | {"at_ms": start_ms, "until_ms": end_ms}

    def _dispatch(self, command: ClusterCommand) -> _CommandResult:
        if isinstance(command, AskNode):
            return send_request(self.cluster, command)
        if isinstance(command, Save):
            return self._save(Path(command.file))
        if isinstance(command, Heal) and command.fault:
            faults = self.cluster.faults
            if command.fault > len(faults):
                raise MalformedCommand(f"fault: expected a number up to {len(faults)}, got {command.fault}")
            faults[command.fault - 1].heal()
            return None
        result: _CommandResult = command.call.on(self.cluster)
        return result

    def _save(self, path: Path) -> SaveResult:
        """Save the session, and publish the progress. Parallel runs would disturb each other's timing."""

        def publish_progress(step: str | None) -> None:
            said = step and f"saving {path.name}: {step}"
            self.events.add("progress", at_ms=self._watcher.now_ms(), command="save", said=said)

        if not self._save_lock.acquire(blocking=False):
            raise BadFile("the session is being saved already; wait until that has finished")
        try:
            return save_as_test(path, Path.cwd(), self._setup, self._executed, publish_progress)
        finally:
            publish_progress(None)
            self._save_lock.release()

    def _describe_result(self, command: ClusterCommand, result: _CommandResult) -> JsonObject:
        """Return the message for the user, and whatever data the result has for programs."""
        match result:
            case ActiveFault():
                fault_number = self.cluster.faults.index(result) + 1
                return {"said": f"injected: {result.description}", "fault": fault_number}
            case NodeResponse():
                return {"said": str(result), "answer": msgspec.to_builtins(result)}
            case SaveResult():
                return {"said": str(result), "green": result.passed_runs, "line": result.suspect_line or 0}
            case Node():
                change = "taken over" if isinstance(command, FailOver) else "joined"
                return {"said": f"{result.name} has {change}", "node": result.name}
            case _:
                return {"said": self._describe_effect(command, result)}

    def _describe_effect(self, command: ClusterCommand, result: _Effect) -> str:
        match result:
            case LostPower():
                return describe_loss(result)
            case Mapping():
                return "; ".join(f"{name}: {describe_loss(loss)}" for name, loss in result.items())
            case Exit():
                return f"{self._describe_state_after(command)}: it {result.cause}"
            case ProcessFault() | None:
                return self._describe_state_after(command)

    def _describe_state_after(self, command: ClusterCommand) -> str:
        """Describe the part of the cluster that a command without a return value has changed."""
        if isinstance(command, Heal):
            remaining = [f"still active: {fault.description}" for fault in self._active_faults()]
            return "; ".join(remaining) or "no faults are active"
        if isinstance(command, RemoveNode):
            return f"{command.node} is removed"
        for node in self.cluster.nodes:
            if node.name in command.targets:
                return f"{node.name} is {node.condition}"
        return "done"


def describe_error(error: BaseException) -> dict[str, str]:
    """Return the type and the message of an exception, as the control API reports them."""
    if isinstance(error, KeyboardInterrupt):
        return {"error": type(error).__name__, "said": "interrupted"}
    # `str()` of a KeyError would put quotes around its message.
    message = error.args[0] if isinstance(error, KeyError) and error.args else error
    return {"error": type(error).__name__, "said": str(message)}
