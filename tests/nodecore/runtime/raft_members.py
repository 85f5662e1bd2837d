"""Runs a Raft group inside the test process, with real loopback connections but without proxies or HTTP."""

import io
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from cryptography.fernet import Fernet

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.config import Limits, NodeConfig, Timings
from cutheal.nodecore.consistency.protocol import ReadRequest, Response, WriteRequest
from cutheal.nodecore.consistency.service import NamingGroup
from cutheal.nodecore.core.model.commands import INSTANCES_GROUP as GROUP
from cutheal.nodecore.core.model.commands import CommandKind
from cutheal.nodecore.core.model.datum_keys import persistent_key
from cutheal.nodecore.core.model.records import Datum, Instance, Instances
from cutheal.nodecore.core.persistent.state_machines import PersistentLists
from cutheal.nodecore.errors import NoLeader, OutcomeUnknown
from cutheal.nodecore.raft.protocol import RaftProtocol
from cutheal.nodecore.runtime.counters import Counters
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.runtime.probe_arrivals import ProbeArrivals
from cutheal.nodecore.web.waitress_servers import bind

TIMEOUT_S = 30.0
"""Long enough for a heavily loaded machine. An election normally takes a quarter of a second."""
SECRET = Fernet.generate_key().decode()

NEVER_CAMPAIGNS = Timings(raft_election_min_s=10_000, raft_election_max_s=10_001, raft_connection_s=10_002)
"""Timings for a follower that never starts an election."""


class GatedLists(NamingGroup):
    """A processor that blocks the Raft thread while its gate is closed, as if the process were paused."""

    def __init__(self) -> None:
        super().__init__(PersistentLists(), threading.Lock(), lambda _: None)
        self.gate = threading.Event()
        self.gate.set()
        self.waits = threading.Event()

    def on_apply(self, request: WriteRequest) -> Response:
        if not self.gate.is_set():
            self.waits.set()
            assert self.gate.wait(TIMEOUT_S)
        return super().on_apply(request)


@dataclass(slots=True)
class Member:
    """A running member. To restart it from its data directory, pass its `config` to `start`."""

    config: NodeConfig
    protocol: RaftProtocol
    lists: GatedLists
    log: io.StringIO
    counts: Counters
    arrivals: ProbeArrivals

    def put(self, service: str, port: int) -> None:
        """Retry a write until it is acknowledged. On a loaded machine, the leader can change at any time."""
        _retry(lambda: self.try_to_put(service, port))

    def try_to_put(self, service: str, port: int) -> Response:
        return self.protocol.write(put(service, port))

    def remove(self, service: str) -> None:
        request = WriteRequest(group=GROUP, key=key_of(service), kind=CommandKind.REMOVE)
        _retry(lambda: self.protocol.write(request))

    def get(self, service: str) -> int | None:
        """Retry a linearizable read until it succeeds."""
        return _retry(lambda: self.try_to_get(service))

    def try_to_get(self, service: str, consistency: str = "linearizable") -> int | None:
        """Return the port of the instance of a service, or None if the service does not exist."""
        request = ReadRequest(group=GROUP, key=key_of(service), consistency=consistency)
        datum = self.protocol.get_data(request).data
        if datum is None:
            return None
        assert isinstance(datum, Datum)
        assert isinstance(datum.value, Instances)
        return datum.value.instances[0].port

    def leads(self) -> bool:
        return self.protocol.is_leader(GROUP)


def _retry[TT, T](request: Callable[[], TT]) -> TT:
    # The tuple is true even if the result is not.
    (result,) = wait_for(
        "a response", lambda: (request(),), bool, TIMEOUT_S, tolerate=(NoLeader, OutcomeUnknown)
    )
    return result


def key_of(service: str) -> str:
    return persistent_key("public", f"DEFAULT_GROUP@@{service}")


def put(service: str, port: int) -> WriteRequest:
    text = os.urandom(4096).hex()  # Incompressible, so that a snapshot of many records needs several chunks.
    instance = Instance(ip="10.0.0.1", port=port, service="DEFAULT_GROUP@@a", metadata=(("text", text),))
    record = Instances((instance,))
    return WriteRequest(group=GROUP, key=key_of(service), kind=CommandKind.PUT, record=record)


def leader_of(members: Sequence[Member]) -> Member:
    def agreed() -> Member | None:
        known = {member.protocol.status().leader for member in members}
        leaders = [member for member in members if member.leads() and known == {member.config.address}]
        return leaders[0] if leaders else None

    found = wait_for("a leader that all members know", agreed, lambda leader: leader is not None, TIMEOUT_S)
    assert found is not None
    return found


def start(config: NodeConfig) -> Member:
    """Start a member on the Raft port of its configuration."""
    assert config.raft_port is not None
    stream = io.StringIO()
    lists, counts, arrivals = GatedLists(), Counters(), ProbeArrivals(16)
    bound = bind("127.0.0.1", config.raft_port)
    protocol = RaftProtocol(bound, LogWriter(config.name, "info", stream), counts, arrivals)
    protocol.add_request_processors([lists])
    protocol.init(config)
    return Member(config, protocol, lists, stream, counts, arrivals)


def configs(
    listen_addresses: Sequence[str], directory: Path | None = None, compact_entries: int = 5000
) -> list[NodeConfig]:
    """Return the configurations of the members of one group.

    Args:
        listen_addresses: The `ip:port` of each member's Raft listener.
        directory: The parent of the data directories, or None to keep the logs in memory.
        compact_entries: The number of entries between two snapshots.
    """
    addresses = [f"127.0.0.1:{10_001 + number}" for number in range(len(listen_addresses))]
    dial = tuple(zip(addresses, listen_addresses, strict=True))
    return [
        NodeConfig(
            name=f"s{number + 1}",
            address=address,
            members=tuple(addresses),
            raft_port=int(listen_address.rpartition(":")[2]),
            raft_dial=dial,
            data_dir=None if directory is None else str(directory / f"s{number + 1}"),
            identity_header="X-Member",
            identity_value=SECRET,
            time_scale=0.05,
            limits=Limits(raft_compact_entries=compact_entries),
        )
        for number, (address, listen_address) in enumerate(dial)
    ]


def joining(
    existing: Sequence[Member],
    listen_address: str,
    directory: Path | None = None,
    *,
    never_campaigns: bool = False,
) -> Member:
    """Start a member that listens at the reserved `listen_address` and waits to be added to the group."""
    template = existing[0].config
    address = f"127.0.0.1:{10_001 + len(existing)}"
    config = replace(
        template,
        name=f"s{len(existing) + 1}",
        address=address,
        members=(*template.members, address),
        raft_port=int(listen_address.rpartition(":")[2]),
        raft_dial=(*template.raft_dial, (address, listen_address)),
        data_dir=None if directory is None else str(directory / "joining"),
        raft_join=True,
        timings=NEVER_CAMPAIGNS if never_campaigns else template.timings,
    )
    for member in existing:
        member.protocol.dial({address: listen_address})
    return start(config)


@contextmanager
def members(count: int, directory: Path | None = None, compact_entries: int = 5000) -> Iterator[list[Member]]:
    """Start a group. At the end, stop the members that are in the list at that time."""
    with Reservations() as ports:
        started = [start(config) for config in configs(ports.reserve(count), directory, compact_entries)]
        try:
            yield started
        finally:
            for member in started:
                member.lists.gate.set()
                member.protocol.shutdown()
