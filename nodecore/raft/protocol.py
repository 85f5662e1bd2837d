"""Raft as a `CPProtocol` (R2, R3): named groups that share one replicated log.

An acknowledged write is stored by a majority and applied on the node that received it. A linearizable read is
confirmed by a majority. Only `stale` reads are served without one.
"""

import socket
from collections.abc import Collection, Mapping
from concurrent.futures import Future

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.consistency import protocol
from cutheal.nodecore.core.model.commands import CommandKind
from cutheal.nodecore.core.model.operations import Consistency
from cutheal.nodecore.core.raft.events import SetMembers, SnapshotRequested, TransferLeadership
from cutheal.nodecore.core.raft.status import RaftRole, RaftStatus
from cutheal.nodecore.errors import BadRequest, NodeError, NoLeader
from cutheal.nodecore.raft.engine import RaftThread
from cutheal.nodecore.raft.machine import StateMachine, encode_command
from cutheal.nodecore.runtime.counters import Counters
from cutheal.nodecore.runtime.inbox import result_within
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.runtime.probe_arrivals import ProbeArrivals

_RESPONSE_MARGIN_S = 5.0
"""Wall-clock seconds within which a working Raft thread handles a request, even on a loaded machine."""


class RaftProtocol(protocol.CPProtocol[NodeConfig, protocol.CPRequestProcessor]):
    """One node's Raft member.

    Add the request processors before calling `init`, which replays the stored log to them. `bound` is the
    listening socket for the other members, and `shutdown` closes it.
    """

    def __init__(
        self, bound: socket.socket, log: LogWriter, counts: Counters, arrivals: ProbeArrivals
    ) -> None:
        self._listener = bound
        self._log = log
        self._counts = counts
        self._arrivals = arrivals
        self._metadata = protocol.ProtocolMetadata()
        self._machine = StateMachine(log)
        self._max_command_bytes = 0
        self._command_timeout_s = _RESPONSE_MARGIN_S
        self._dial: dict[str, str] = {}
        self._thread: RaftThread | None = None

    def init(self, config: NodeConfig) -> None:
        """Start the member, without waiting for a leader."""
        self._max_command_bytes = config.limits.raft_command_bytes_max
        self.dial(dict(config.raft_dial))
        # A leadership transfer may take an election timeout.
        self._command_timeout_s += config.timings.scaled(config.time_scale).raft_election_min_s
        self._thread = RaftThread(config, self._log, self._counts, self._machine, self._update_metadata)
        self._thread.start(self._listener, self._dial, self._arrivals)

    def add_request_processors(self, processors: Collection[protocol.CPRequestProcessor]) -> None:
        """Register processors. One that replaces an earlier processor receives only later entries."""
        self._machine.add(processors)
        if self._thread is not None:
            self._update_metadata(self._thread.status)

    def protocol_metadata(self) -> protocol.ProtocolMetadata:
        """Return the leader, term and members of each group. They are the same for all groups."""
        return self._metadata

    def is_leader(self, group: str) -> bool:
        """Return whether this node believes that it leads. Another one may have been elected already."""
        return group in self._machine.groups() and self.status().role is RaftRole.LEADER

    def status(self) -> RaftStatus:
        """Return this node's view of Raft."""
        return RaftStatus() if self._thread is None else self._thread.status

    def get_data_async(
        self, request: protocol.ReadRequest | protocol.CommandRequest
    ) -> Future[protocol.Response]:
        """Start a read. A linearizable read uses ReadIndex, and a `stale` read uses the local state."""
        if isinstance(request, protocol.CommandRequest):
            return _refuse_command(request)
        try:
            self._check_served(request.group)
            match request.consistency:
                case Consistency.LINEARIZABLE:
                    return self._running().submit(request)
                case Consistency.STALE:
                    return protocol.completed_future(self._machine.read(request))
                case unknown:
                    raise BadRequest(f"consistency: expected {' or '.join(Consistency)}, got {unknown!r}")
        except NodeError as error:
            return protocol.completed_future(error)

    def write_async(
        self, request: protocol.WriteRequest | protocol.CommandRequest
    ) -> Future[protocol.Response]:
        """Start a write. A follower forwards it to the leader."""
        if isinstance(request, protocol.CommandRequest):
            return _refuse_command(request)
        try:
            if request.kind is CommandKind.PUT and request.record is None:
                raise BadRequest(f"a put of {request.key}: expected a record, got none (REMOVE deletes)")
            self._check_served(request.group)
            command = encode_command(request)
            size_bytes, max_bytes = len(command.encode()), self._max_command_bytes
            if size_bytes > max_bytes:
                raise BadRequest(f"the record: expected up to {max_bytes} bytes of JSON, got {size_bytes}")
            return self._running().submit(command)
        except NodeError as error:
            return protocol.completed_future(error)

    def dial(self, ways: Mapping[str, str]) -> None:
        """Set the `ip:port` of the Raft listener for each of these advertised addresses."""
        self._dial.update(ways)

    def member_change(self, addresses: Collection[str]) -> None:
        """Set the desired members. The leader adds and removes them one at a time."""
        if self._thread is not None:
            self._thread.submit(SetMembers(tuple(addresses)))

    def shutdown(self) -> None:
        """Stop the member and fail all pending requests."""
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.stop()

    def execute(self, commands: Mapping[str, str]) -> protocol.Response:
        """Run an operator's command, named as in Nacos: `members`, `transferLeader` or `doSnapshot`."""
        name, value = commands.get("command", ""), commands.get("value", "")
        try:
            match name:
                case "members":
                    self._running()
                    return protocol.Response(success=True, data=self.status().members)
                case "transferLeader":
                    transfer = TransferLeadership(request_id=0, target=value or None)
                    return result_within(self._running().submit(transfer), self._command_timeout_s)
                case "doSnapshot":
                    return result_within(self._running().submit(SnapshotRequested()), self._command_timeout_s)
                case _:
                    known = "members, transferLeader, doSnapshot"
                    return protocol.refused(f"the command: expected one of {known}, got {name!r}")
        except NodeError as error:
            return protocol.refused(str(error), error.status)
        except TimeoutError:
            return protocol.refused("the Raft thread is not responding", 503)

    def _running(self) -> RaftThread:
        if self._thread is None:
            raise NoLeader(
                "Raft is not running on this node (before init or after shutdown); nothing was done"
            )
        return self._thread

    def _check_served(self, group: str) -> None:
        if group not in self._machine.groups():
            raise BadRequest(f"no processor serves the group {group!r}")

    def _update_metadata(self, status: RaftStatus) -> None:
        for group in self._machine.groups():
            self._metadata.set(group, protocol.LEADER, status.leader)
            self._metadata.set(group, protocol.TERM, status.term)
            self._metadata.set(group, protocol.MEMBERS, status.members)


def _refuse_command(request: protocol.CommandRequest) -> Future[protocol.Response]:
    command = type(request.command).__name__
    return protocol.completed_future(BadRequest(f"{request.key}: only Distro executes the command {command}"))
