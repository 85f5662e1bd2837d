"""Contract tests that both consistency protocols, AP and CP, must pass (R1, R2, R5)."""

import io
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass

import pytest
from msgspec.structs import replace

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.consistency.distro import GROUP, DistroProtocol
from cutheal.nodecore.consistency.protocol import (
    LEADER,
    MEMBERS,
    CommandRequest,
    ConsistencyProtocol,
    CPRequestProcessor,
    ReadRequest,
    Response,
    WriteRequest,
)
from cutheal.nodecore.consistency.service import ConsistencyService
from cutheal.nodecore.core.model.answers import RefusedAnswer
from cutheal.nodecore.core.model.commands import CommandKind
from cutheal.nodecore.core.model.events import KeyChange, Notify
from cutheal.nodecore.core.model.operations import GetInstance, ReadMembers, RegisterInstance
from cutheal.nodecore.core.model.records import Datum, Instance, Instances, Record
from cutheal.nodecore.core.node import Node
from cutheal.nodecore.errors import BadRequest, NodeError, NoLeader, NotImplementedYet, NotLoaded
from cutheal.nodecore.runtime.driver import Stopped
from cutheal.nodecore.runtime.listeners import Listeners
from cutheal.nodecore.runtime.logfmt import LogWriter
from tests.doubles.peer import peer, read_request
from tests.nodecore.runtime import raft_members
from tests.nodecore.runtime.scripted import config, running

KEY = "com.alibaba.nacos.naming.iplist.ephemeral.public##DEFAULT_GROUP@@a"
PERSISTENT_KEY = "com.alibaba.nacos.naming.iplist.public##DEFAULT_GROUP@@a"
RECORD = Instances((Instance(ip="10.0.0.1", port=80, service="DEFAULT_GROUP@@a"),))
PERSISTENT = Instances((replace(RECORD.instances[0], ephemeral=False),))
TIMEOUT_REAL_S = 30.0

Protocol = ConsistencyProtocol[NodeConfig, CPRequestProcessor]


@dataclass(frozen=True, slots=True)
class ProtocolCase:
    """A ready protocol, with a group, a key and a record that it accepts."""

    protocol: Protocol
    group: str
    key: str
    record: Record
    own: str
    newcomer: Callable[[], AbstractContextManager[str]]
    """Starts an additional member if the protocol needs one running, and yields its address."""


@contextmanager
def distro() -> Iterator[ProtocolCase]:
    """Yield Distro on a loaded standalone node."""
    settings = config()
    with Reservations() as ports, running(Node(settings), settings) as runtime:
        protocol = DistroProtocol(runtime)
        protocol.init(settings)
        (closed_address,) = ports.reserve(1)
        yield ProtocolCase(
            protocol, GROUP, KEY, RECORD, settings.address, lambda: nullcontext(closed_address)
        )
        protocol.shutdown()


@contextmanager
def raft() -> Iterator[ProtocolCase]:
    """Yield Raft on a single member that has elected itself."""
    with raft_members.members(1) as group:
        raft_members.leader_of(group)
        (alone,) = group

        @contextmanager
        def newcomer() -> Iterator[str]:
            with Reservations() as ports:
                joined = raft_members.joining(group, ports.reserve(1)[0], never_campaigns=True)
                try:
                    yield joined.config.address
                finally:
                    joined.protocol.shutdown()

        own = alone.config.address
        yield ProtocolCase(alone.protocol, raft_members.GROUP, PERSISTENT_KEY, PERSISTENT, own, newcomer)


PROTOCOLS: dict[str, Callable[[], AbstractContextManager[ProtocolCase]]] = {"distro": distro, "raft": raft}


@pytest.fixture(params=PROTOCOLS.values(), ids=PROTOCOLS.keys())
def case(request: pytest.FixtureRequest) -> Iterator[ProtocolCase]:
    with request.param() as made:
        yield made


class Recorder:
    """A request processor that records its writes and errors."""

    def __init__(self, group: str, fault: Exception | None = None) -> None:
        self.group = group
        self.applied: list[WriteRequest] = []
        self.errors: list[Exception] = []
        self.apply_count = threading.Semaphore(0)
        self._fault = fault

    def on_request(self, request: ReadRequest) -> Response:
        if self._fault is not None:
            raise self._fault
        return Response(success=True, data=f"read {request.key}")

    def on_apply(self, request: WriteRequest) -> Response:
        self.applied.append(request)
        self.apply_count.release()
        if self._fault is not None:
            raise self._fault
        return Response(success=True)

    def on_error(self, error: Exception) -> None:
        self.errors.append(error)

    def save_snapshot(self) -> bytes:
        return b""

    def load_snapshot(self, snapshot: bytes) -> None:
        assert snapshot == b""


def read(case: ProtocolCase) -> object:
    return case.protocol.get_data(ReadRequest(group=case.group, key=case.key)).data


def put(case: ProtocolCase) -> WriteRequest:
    return WriteRequest(group=case.group, key=case.key, kind=CommandKind.PUT, record=case.record)


def remove(case: ProtocolCase) -> WriteRequest:
    return WriteRequest(group=case.group, key=case.key, kind=CommandKind.REMOVE)


@pytest.mark.requirement("R1", "R2")
def test_written_record_is_readable_until_removed(case: ProtocolCase) -> None:
    """The async methods return the same results in a future."""
    request = ReadRequest(group=case.group, key=case.key)
    assert read(case) is None
    assert case.protocol.write(put(case)) == Response(success=True)
    for datum in (read(case), case.protocol.get_data_async(request).result(TIMEOUT_REAL_S).data):
        assert isinstance(datum, Datum)
        assert (datum.key, datum.value) == (case.key, case.record)
    assert case.protocol.write_async(remove(case)).result(TIMEOUT_REAL_S).success
    assert read(case) is None


@pytest.mark.requirement("R1")
def test_async_submission_errors_are_returned_in_the_future(case: ProtocolCase) -> None:
    elsewhere = WriteRequest(group="no such group", key=case.key, kind=CommandKind.PUT, record=case.record)
    nothing = WriteRequest(group=case.group, key=case.key, kind=CommandKind.PUT)
    for request, named in ((elsewhere, "no such group"), (nothing, case.key)):
        error = case.protocol.write_async(request).exception(TIMEOUT_REAL_S)
        assert isinstance(error, BadRequest)
        assert named in str(error)
        with pytest.raises(BadRequest):
            case.protocol.write(request)
    case.protocol.shutdown()
    stopped = case.protocol.get_data_async(ReadRequest(group=case.group, key=case.key))
    assert isinstance(stopped.exception(TIMEOUT_REAL_S), NodeError)


@pytest.mark.requirement("R1")
@pytest.mark.parametrize("fault", [None, RuntimeError("a processor's bug")])
def test_processor_applies_writes_and_serves_reads(case: ProtocolCase, fault: Exception | None) -> None:
    """An exception goes to the processor's `on_error` and to the reader, but does not fail the write."""
    recorder = Recorder(case.group, fault)
    case.protocol.add_request_processors([recorder])
    for request in (put(case), remove(case)):
        assert case.protocol.write(request).success
        assert recorder.apply_count.acquire(timeout=TIMEOUT_REAL_S)
    assert [(w.key, w.kind, w.record) for w in recorder.applied] == [
        (case.key, CommandKind.PUT, case.record),
        (case.key, CommandKind.REMOVE, None),
    ]
    if fault is None:
        assert read(case) == f"read {case.key}"
        return
    with pytest.raises(RuntimeError) as caught:
        read(case)
    assert caught.value is fault
    wait_for("its faults", lambda: recorder.errors, lambda errors: errors == [fault] * 3, TIMEOUT_REAL_S)


@pytest.mark.requirement("R1", "R5", "R16")
def test_membership_changes_are_published_in_the_metadata(case: ProtocolCase) -> None:
    """A subscriber receives the current value and each later value exactly once."""
    received: list[object] = []

    def observer(_group: str, _key: str, value: object) -> None:
        received.append(value)

    metadata = case.protocol.protocol_metadata()
    with case.newcomer() as newcomer:
        both = tuple(sorted((case.own, newcomer)))
        metadata.subscribe(case.group, MEMBERS, observer)
        case.protocol.member_change([newcomer, case.own])
        case.protocol.member_change([case.own, newcomer])
        wait_for("both members", lambda: list(received), lambda h: h == [(case.own,), both], TIMEOUT_REAL_S)
        metadata.unsubscribe(case.group, MEMBERS, observer)
        case.protocol.member_change([case.own])
        wait_for(
            "one member",
            lambda: metadata.groups()[case.group][MEMBERS],
            lambda members: members == (case.own,),
            TIMEOUT_REAL_S,
        )
        assert received == [(case.own,), both]
        assert metadata.get(case.group, MEMBERS) == (case.own,)


@pytest.mark.requirement("R1", "R2")
def test_an_operators_command_is_executed_or_refused(case: ProtocolCase) -> None:
    assert case.protocol.execute({"command": "members"}).success
    unknown = case.protocol.execute({"command": "dance"})
    assert (unknown.success, "'dance'" in unknown.error_message) == (False, True)
    has_leader = case.protocol.protocol_metadata().get(case.group, LEADER) is not None
    assert has_leader == (case.group != GROUP), "an AP protocol has none"


# The consistency service routes each key to the AP or the CP protocol (R4).


@contextmanager
def service() -> Iterator[ConsistencyService]:
    """Yield a consistency service that has Distro and no CP protocol."""
    settings = config()
    with running(Node(settings), settings) as runtime:
        protocol = DistroProtocol(runtime)
        protocol.init(settings)
        consistency = ConsistencyService(runtime.listeners, protocol)
        wait_for("the node to have loaded", consistency.is_available, bool, TIMEOUT_REAL_S)
        yield consistency


@pytest.mark.requirement("R4", "R7")
def test_listener_receives_changes_and_deletes_of_its_key_in_order() -> None:
    received: list[Notify] = []
    deleted = threading.Event()

    def listener(notify: Notify) -> None:
        received.append(notify)
        if notify.change is KeyChange.DELETE:
            deleted.set()

    with service() as consistency:
        consistency.listen(KEY, listener)
        consistency.put(KEY + "b", RECORD)
        consistency.put(KEY, RECORD)
        consistency.remove(KEY)
        assert deleted.wait(TIMEOUT_REAL_S)
        consistency.unlisten(KEY, listener)
        consistency.put(KEY, RECORD)
    assert received == [Notify(KEY, KeyChange.CHANGE, RECORD), Notify(KEY, KeyChange.DELETE, None)]


def registration(instance: Instance) -> CommandRequest:
    command = RegisterInstance(namespace="public", service=instance.service, instance=instance)
    return CommandRequest(GROUP, KEY, command)


@pytest.mark.requirement("R1", "R4")
def test_a_command_changes_one_instance_and_returns_the_answer_of_the_core() -> None:
    (first,) = RECORD.instances
    second = replace(first, port=81)
    get = GetInstance(namespace="public", service=first.service, ip=first.ip, port=81, cluster=first.cluster)
    with service() as consistency:
        consistency.put(KEY, RECORD)
        missing = consistency.read(CommandRequest(GROUP, KEY, get))
        assert (missing.success, missing.status, type(missing.data)) == (False, 404, RefusedAnswer)
        assert consistency.write(registration(second)).success
        assert consistency.read(CommandRequest(GROUP, KEY, get)) == Response(success=True, data=second)
        assert consistency.get(KEY).value == Instances((first, second))


@pytest.mark.requirement("R3")
def test_raft_refuses_a_command_that_is_not_self_contained() -> None:
    request = replace(registration(PERSISTENT.instances[0]), group=raft_members.GROUP, key=PERSISTENT_KEY)
    with raft() as case:
        for attempt in (case.protocol.write, case.protocol.get_data):
            with pytest.raises(BadRequest, match="RegisterInstance"):
                attempt(request)


@pytest.mark.requirement("R1", "R4")
def test_service_changes_the_members_of_both_protocols_and_stops_both() -> None:
    settings = config()
    with running(Node(settings), settings) as runtime, raft() as case, case.newcomer() as newcomer:
        protocol = DistroProtocol(runtime)
        protocol.init(settings)
        consistency = ConsistencyService(runtime.listeners, protocol, case.protocol)
        both = tuple(sorted((case.own, newcomer)))
        consistency.member_change(both)
        assert protocol.protocol_metadata().get(GROUP, MEMBERS) == both
        metadata = case.protocol.protocol_metadata()
        wait_for(
            "Raft's members",
            lambda: metadata.get(case.group, MEMBERS),
            lambda members: members == both,
            TIMEOUT_REAL_S,
        )
        consistency.shutdown()
        assert isinstance(runtime.submit(ReadMembers()).exception(), Stopped)
        with pytest.raises(NoLeader):
            consistency.get(PERSISTENT_KEY)


@pytest.mark.requirement("R4")
def test_persistent_key_is_rejected_without_a_cp_protocol() -> None:
    with service() as consistency:
        for attempt in (
            lambda: consistency.put(PERSISTENT_KEY, RECORD),
            lambda: consistency.remove(PERSISTENT_KEY),
            lambda: consistency.get(PERSISTENT_KEY),
            lambda: consistency.listen(PERSISTENT_KEY, lambda _: None),
            lambda: consistency.unlisten(PERSISTENT_KEY, lambda _: None),
        ):
            with pytest.raises(NotImplementedYet) as refused:
                attempt()
            assert refused.value.status == 501
        assert consistency.is_available()
    absent = ConsistencyService(Listeners(LogWriter("s1", "info", io.StringIO())))
    assert not absent.is_available()
    assert "CP protocol" in (absent.error_message() or "")


@pytest.mark.requirement("R4", "R6")
def test_service_routes_each_key_to_its_protocol() -> None:
    """Persistent keys go to Raft, and ephemeral keys keep working when Raft has no leader."""
    settings = config()
    with running(Node(settings), settings) as runtime, raft() as case:
        protocol = DistroProtocol(runtime)
        protocol.init(settings)
        persistent = ConsistencyService(runtime.listeners, cp=case.protocol)
        consistency = ConsistencyService(runtime.listeners, protocol, case.protocol)
        for key, record in ((KEY, RECORD), (PERSISTENT_KEY, PERSISTENT)):
            assert consistency.get(key) is None
            consistency.put(key, record)
            found = consistency.get(key)
            assert found is not None
            assert (found.key, found.value) == (key, record)
            consistency.remove(key)
            consistency.remove(key)
            assert consistency.get(key) is None
        assert persistent.error_message() is None
        case.protocol.shutdown()
        with pytest.raises(NoLeader):
            consistency.put(PERSISTENT_KEY, RECORD)
        consistency.put(KEY, RECORD)
        assert consistency.is_available()
        assert not persistent.is_available()
        assert "no leader" in (persistent.error_message() or "")


@pytest.mark.requirement("R4")
def test_a_node_that_has_not_loaded_is_not_available() -> None:
    """The only peer is silent and may hold data, so the node cannot finish loading."""
    with peer(read_request) as silent:
        settings = config(members=("127.0.0.1:8848", silent))
        with running(Node(settings), settings) as runtime:
            protocol = DistroProtocol(runtime)
            consistency = ConsistencyService(runtime.listeners, protocol)
            assert "not initialised" in (consistency.error_message() or "")
            protocol.init(settings)
            assert "has not loaded" in (consistency.error_message() or "")
            with pytest.raises(NotLoaded):
                consistency.put(KEY, RECORD)
