"""Raft as a `CPProtocol` (R2, R3): named groups on one replicated log.

Invariants: a write that is answered is on a majority's logs and applied on the node that was asked; a
linearizable read is confirmed by a majority; only `stale` reads are answered without the majority.
"""

import socket
from collections.abc import Collection, Mapping
from concurrent.futures import Future
from concurrent.futures import TimeoutError as NoAnswer

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.consistency import protocol
from cutheal.nodecore.core.model.commands import CommandKind
from cutheal.nodecore.core.model.operations import Consistency
from cutheal.nodecore.core.raft.messages import HandOver, MembersWanted, SnapshotWanted
from cutheal.nodecore.core.raft.status import RaftRole, RaftStatus
from cutheal.nodecore.errors import BadRequest, NodeError, NoLeader
from cutheal.nodecore.raft.engine import MemberThread
from cutheal.nodecore.raft.machine import StateMachine, encode
from cutheal.nodecore.runtime.logs import LogWriter
from cutheal.nodecore.runtime.loop import EventCounts, ProbeArrivals

_PATIENCE_REAL_S = 5.0
"""Raft's thread does one turn in far less; more than this is a defect."""


class RaftProtocol(protocol.CPProtocol[NodeConfig, protocol.CPRequestProcessor]):
    """One node's part in Raft.

    Processors belong in before `init`: what the folder holds is applied to those that are there.
    The socket that it is given listens for the other members, and is closed by `shutdown`.
    """

    def __init__(
        self, bound: socket.socket, log: LogWriter, counts: EventCounts, arrivals: ProbeArrivals
    ) -> None:
        self._bound = bound
        self._log = log
        self._counts = counts
        self._arrivals = arrivals
        self._metadata = protocol.ProtocolMetadata()
        self._machine = StateMachine(log)
        self._length_max = 0
        self._dial: dict[str, str] = {}
        self._engine: MemberThread | None = None

    def init(self, config: NodeConfig) -> None:
        """Run from now on; returns at once, whether there is a leader or not."""
        self._length_max = config.limits.raft_command_bytes_max
        self.dial(dict(config.raft_dial))
        status = RaftStatus(members=config.members)
        self._engine = MemberThread(config, self._log, self._counts, self._machine, self._tell, status)
        self._engine.start(self._bound, self._dial, self._arrivals)

    def add_request_processors(self, processors: Collection[protocol.CPRequestProcessor]) -> None:
        """Have these serve their groups; the later one of a group wins, and hears what comes from now on."""
        self._machine.add(processors)
        if self._engine is not None:
            self._tell(self._engine.status)

    def protocol_metadata(self) -> protocol.ProtocolMetadata:
        """Return leader, term and members of each group: the same for all, they share one Raft."""
        return self._metadata

    def is_leader(self, group: str) -> bool:
        """Tell whether this node leads; another may have been elected meanwhile."""
        return group in self._machine.groups() and self.status().role is RaftRole.LEADER

    def status(self) -> RaftStatus:
        """Return this node's view of Raft."""
        return RaftStatus() if self._engine is None else self._engine.status

    def get_data_async(self, request: protocol.ReadRequest) -> Future[protocol.Response]:
        """Read without waiting: through the log, or from what is applied here when `stale` is asked for."""
        try:
            self._check_served(request.group)
            match request.consistency:
                case Consistency.LINEARIZABLE:
                    return self._running().put(request)
                case Consistency.STALE:
                    return protocol.ended(self._machine.read(request))
                case unknown:
                    raise BadRequest(f"consistency: expected {' or '.join(Consistency)}, got {unknown!r}")
        except NodeError as error:
            return protocol.ended(error)

    def write_async(self, request: protocol.WriteRequest) -> Future[protocol.Response]:
        """Write without waiting; any node takes it, the leader serves it."""
        try:
            if request.kind is CommandKind.PUT and request.record is None:
                raise BadRequest(f"a put of {request.key}: expected a record, got none (REMOVE deletes)")
            self._check_served(request.group)
            text = encode(request)
            if (length := len(text.encode())) > self._length_max:
                raise BadRequest(f"the record: expected up to {self._length_max} bytes of JSON, got {length}")
            return self._running().put(text)
        except NodeError as error:
            return protocol.ended(error)

    def dial(self, ways: Mapping[str, str]) -> None:
        """Dial these members there from now on: advertised address -> `ip:port`."""
        self._dial.update(ways)

    def member_change(self, addresses: Collection[str]) -> None:
        """Go on with these members: whichever node leads adds and removes them, one after another."""
        if self._engine is not None:
            self._engine.put(MembersWanted(tuple(addresses)))

    def shutdown(self) -> None:
        """Take no more requests, fail those that wait, end the thread."""
        engine, self._engine = self._engine, None
        if engine is not None:
            engine.stop()

    def execute(self, commands: Mapping[str, str]) -> protocol.Response:
        """Run an operator's command: `members`, `transferLeader` to `value`, `doSnapshot`, as Nacos' ops."""
        name, value = commands.get("command", ""), commands.get("value", "")
        try:
            match name:
                case "members":
                    self._running()
                    return protocol.Response(success=True, data=self.status().members)
                case "transferLeader":
                    return self._running().put(HandOver(0, value)).result(_PATIENCE_REAL_S)
                case "doSnapshot":
                    return self._running().put(SnapshotWanted()).result(_PATIENCE_REAL_S)
                case _:
                    known = "members, transferLeader, doSnapshot"
                    return protocol.refused(f"the command: expected one of {known}, got {name!r}")
        except NodeError as error:
            return protocol.refused(str(error), error.status)
        except NoAnswer:
            return protocol.refused("Raft's thread does not answer", 503)

    def _running(self) -> MemberThread:
        if self._engine is None:
            raise NoLeader("Raft does not run on this node (before init or after shutdown); nothing was done")
        return self._engine

    def _check_served(self, group: str) -> None:
        if group not in self._machine.groups():
            raise BadRequest(f"no processor serves the group {group!r}")

    def _tell(self, status: RaftStatus) -> None:
        for group in self._machine.groups():
            self._metadata.set(group, protocol.LEADER, status.leader)
            self._metadata.set(group, protocol.TERM, status.term)
            self._metadata.set(group, protocol.MEMBERS, status.members)
