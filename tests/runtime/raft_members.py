"""Members of one Raft in one process: real connections on loopback, no links and no HTTP."""

import io
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeVar

from cryptography.fernet import Fernet

from cutheal.harness.processes.ports import Reservations
from cutheal.harness.processes.waiting import wait_for
from cutheal.nodecore.config import Limits, NodeConfig, Timings
from cutheal.nodecore.consistency.protocol import ReadRequest, Response, WriteRequest
from cutheal.nodecore.consistency.service import NamingGroup
from cutheal.nodecore.core.model.commands import INSTANCES_GROUP as GROUP
from cutheal.nodecore.core.model.commands import CommandKind
from cutheal.nodecore.core.model.records import Datum, Instance, Instances, persistent_key
from cutheal.nodecore.core.persistent.state_machines import PersistentLists
from cutheal.nodecore.errors import NoLeader, OutcomeUnknown
from cutheal.nodecore.raft.protocol import RaftProtocol
from cutheal.nodecore.runtime.logs import LogWriter
from cutheal.nodecore.runtime.loop import EventCounts, ProbeArrivals
from cutheal.nodecore.web.server import bind

PATIENCE_S = 30.0
"""Of a machine that is busy with other tests; elections take a quarter of a second."""
SECRET = Fernet.generate_key().decode()

NEVER_STANDS = Timings(raft_election_min_s=10_000, raft_election_max_s=10_001, raft_connection_s=10_002)
"""For a follower that is to stay one."""

_T = TypeVar("_T")


class GatedLists(NamingGroup):
    """Applies nothing while its gate is closed: Raft's thread waits there, as if the process were paused."""

    def __init__(self) -> None:
        super().__init__(PersistentLists(), threading.Lock(), lambda _: None)
        self.gate = threading.Event()
        self.gate.set()
        self.waits = threading.Event()

    def on_apply(self, request: WriteRequest) -> Response:
        if not self.gate.is_set():
            self.waits.set()
            assert self.gate.wait(PATIENCE_S)
        return super().on_apply(request)


@dataclass(slots=True)
class Member:
    """One member, that can be stopped and started again with what its folder holds."""

    config: NodeConfig
    protocol: RaftProtocol
    lists: GatedLists
    log: io.StringIO
    counts: EventCounts
    arrivals: ProbeArrivals

    def put(self, service: str, port: int) -> None:
        """Write until it is acknowledged: on a busy machine a leader may be elected at any moment."""
        _insist(lambda: self.try_to_put(service, port))

    def try_to_put(self, service: str, port: int) -> Response:
        return self.protocol.write(put(service, port))

    def remove(self, service: str) -> None:
        request = WriteRequest(group=GROUP, key=key_of(service), kind=CommandKind.REMOVE)
        _insist(lambda: self.protocol.write(request))

    def get(self, service: str) -> int | None:
        """Read, linearizably, until there is an answer."""
        return _insist(lambda: self.try_to_get(service))

    def try_to_get(self, service: str, consistency: str = "linearizable") -> int | None:
        """The port that was stored of a service."""
        request = ReadRequest(group=GROUP, key=key_of(service), consistency=consistency)
        datum = self.protocol.get_data(request).data
        if datum is None:
            return None
        assert isinstance(datum, Datum)
        assert isinstance(datum.value, Instances)
        return datum.value.instances[0].port

    def leads(self) -> bool:
        return self.protocol.is_leader(GROUP)


def _insist(act: Callable[[], _T]) -> _T:
    return wait_for("Raft's answer", lambda: (act(),), bool, PATIENCE_S, tolerate=(NoLeader, OutcomeUnknown))[
        0
    ]


def key_of(service: str) -> str:
    return persistent_key("public", f"DEFAULT_GROUP@@{service}")


def put(service: str, port: int) -> WriteRequest:
    text = os.urandom(4096).hex()  # so that a snapshot of some records is sent in several parts
    instance = Instance(ip="10.0.0.1", port=port, service="DEFAULT_GROUP@@a", metadata=(("text", text),))
    record = Instances((instance,))
    return WriteRequest(group=GROUP, key=key_of(service), kind=CommandKind.PUT, record=record)


def leader_of(members: Sequence[Member]) -> Member:
    def agreed() -> Member | None:
        known = {member.protocol.status().leader for member in members}
        leaders = [member for member in members if member.leads() and known == {member.config.address}]
        return leaders[0] if leaders else None

    found = wait_for("one leader that all know", agreed, lambda leader: leader is not None, PATIENCE_S)
    assert found is not None
    return found


def start(config: NodeConfig) -> Member:
    """Start a member on the port that its configuration names."""
    assert config.raft_port is not None
    stream = io.StringIO()
    lists, counts, arrivals = GatedLists(), EventCounts(), ProbeArrivals(16)
    bound = bind("127.0.0.1", config.raft_port)
    protocol = RaftProtocol(bound, LogWriter(config.name, "info", stream), counts, arrivals)
    protocol.add_request_processors([lists])
    protocol.init(config)
    return Member(config, protocol, lists, stream, counts, arrivals)


def configs(
    reserved: Sequence[str], folder: Path | None = None, compact_entries: int = 5000
) -> list[NodeConfig]:
    """The configurations of members that know each other; without a folder they are in memory.

    Args:
        reserved: where each listens, `ip:port`.
        folder: each has one of its own in it.
        compact_entries: the log is compacted when it is so long.
    """
    addresses = [f"127.0.0.1:{10_001 + number}" for number in range(len(reserved))]
    ways = tuple(zip(addresses, reserved, strict=True))
    return [
        NodeConfig(
            name=f"s{number + 1}",
            address=address,
            members=tuple(addresses),
            raft_port=int(place.rpartition(":")[2]),
            raft_dial=ways,
            data_dir=None if folder is None else str(folder / f"s{number + 1}"),
            identity_header="X-Member",
            identity_value=SECRET,
            time_scale=0.05,
            limits=Limits(raft_compact_entries=compact_entries),
        )
        for number, (address, place) in enumerate(ways)
    ]


def joining(
    existing: Sequence[Member], place: str, folder: Path | None = None, *, never_stands: bool = False
) -> Member:
    """Start one more member, that knows all and that nobody knows yet, at a reserved place."""
    like = existing[0].config
    address = f"127.0.0.1:{10_001 + len(existing)}"
    config = replace(
        like,
        name=f"s{len(existing) + 1}",
        address=address,
        members=(*like.members, address),
        raft_port=int(place.rpartition(":")[2]),
        raft_dial=(*like.raft_dial, (address, place)),
        data_dir=None if folder is None else str(folder / "joining"),
        raft_join=True,
        timings=NEVER_STANDS if never_stands else like.timings,
    )
    for member in existing:
        member.protocol.dial({address: place})
    return start(config)


@contextmanager
def members(count: int, folder: Path | None = None, compact_entries: int = 5000) -> Iterator[list[Member]]:
    """That many started members; a member that is replaced in the list is the caller's to stop."""
    with Reservations() as ports:
        started = [start(config) for config in configs(ports.reserve(count), folder, compact_entries)]
        try:
            yield started
        finally:
            for member in started:
                member.lists.gate.set()
                member.protocol.shutdown()
