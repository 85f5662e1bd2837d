"""Drives a single node's state machine directly, so that a test controls every event and the time."""

from typing import Any

from cutheal.nodecore.config import Limits, NodeConfig, Profile, Timings
from cutheal.nodecore.core.model.answers import Answer, InstancesAnswer, Member, MemberState, StateAnswer
from cutheal.nodecore.core.model.events import (
    CallFailed,
    CallPeer,
    CallReturned,
    ClientRequest,
    Forwarder,
    LogEvent,
    MembersChanged,
    NodeEffect,
    NodeEvent,
    Notify,
    PeerReply,
    PeerRequest,
    Reply,
    Tick,
)
from cutheal.nodecore.core.model.messages import (
    Accepted,
    CallFailure,
    FetchSnapshot,
    PeerAnswer,
    PeerMessage,
    Report,
    ReportAnswer,
    SnapshotAnswer,
    Verify,
)
from cutheal.nodecore.core.model.operations import (
    ClientOperation,
    FindResponsible,
    ListInstances,
    ReadState,
    ResponsibleAnswer,
)
from cutheal.nodecore.core.model.records import Datum, Instances
from cutheal.nodecore.core.node import Node
from tests.nodecore.core.builders import A0, S1, S2, S3, key


class Driver:
    """A node at the address `own`, with a manual clock and a record of its effects."""

    def __init__(
        self,
        own: str = S1,
        members: tuple[str, ...] = (S1, S2, S3),
        *,
        limits: Limits | None = None,
        timings: Timings | None = None,
        cp: bool = False,
        profile: Profile = Profile.DOCUMENTED,
    ) -> None:
        self.own = own
        self.now = 0.0
        self.node = Node(
            NodeConfig(
                name="s1",
                address=own,
                members=members,
                limits=limits or Limits(),
                timings=timings or Timings(),
                raft_port=7848 if cp else None,
                profile=profile,
            )
        )
        self.effects: list[NodeEffect] = []
        self._last_id = 0

    def feed(self, event: NodeEvent) -> list[NodeEffect]:
        """Pass an event to the node, and return its effects."""
        effects = self.node.handle(event, self.now)
        self.effects += effects
        return effects

    def tick(self) -> list[NodeEffect]:
        return self.feed(Tick())

    def run_to(self, moment: float) -> None:
        """Advance the time to `moment`, sending a tick at each of the node's deadlines."""
        while (due := self.node.next_deadline()) is not None and due <= moment:
            self.now = max(self.now, due)
            self.feed(Tick())
        self.now = moment

    def run(self, seconds: float) -> None:
        self.run_to(self.now + seconds)

    def ask(self, operation: ClientOperation, forwarded_by: Forwarder | None = None) -> Answer | None:
        """Send a client request and return the answer, or None if the node has forwarded it."""
        self._last_id += 1
        request = ClientRequest(request_id=self._last_id, operation=operation, forwarded_by=forwarded_by)
        replies = [
            effect
            for effect in self.feed(request)
            if isinstance(effect, Reply) and effect.request_id == self._last_id
        ]
        return replies[0].answer if replies else None

    def receive(self, source: str, message: PeerMessage) -> PeerAnswer:
        """Send a peer message and return the answer."""
        self._last_id += 1
        effects = self.feed(PeerRequest(request_id=self._last_id, source=source, message=message))
        (answer,) = [effect.answer for effect in effects if isinstance(effect, PeerReply)]
        return answer

    def respond(self, call: CallPeer, answer: PeerAnswer) -> list[NodeEffect]:
        return self.feed(CallReturned(call.call_id, answer))

    def fail(self, call: CallPeer, failure: CallFailure = CallFailure.TIMEOUT) -> list[NodeEffect]:
        return self.feed(CallFailed(call.call_id, failure))

    def end_call(self, call: CallPeer, outcome: PeerAnswer | CallFailure) -> list[NodeEffect]:
        return self.fail(call, outcome) if isinstance(outcome, CallFailure) else self.respond(call, outcome)

    def set_members(self, *addresses: str) -> list[NodeEffect]:
        return self.feed(MembersChanged(addresses))

    def take_calls[MessageT](
        self, kind: type[MessageT], target: str | None = None
    ) -> list[tuple[CallPeer, MessageT]]:
        """Remove and return the recorded peer calls of one type, each with its message."""
        calls = [
            (effect, effect.message)
            for effect in self.effects
            if isinstance(effect, CallPeer)
            and isinstance(effect.message, kind)
            and (target is None or effect.target == target)
        ]
        taken = [call for call, _ in calls]
        self.effects = [effect for effect in self.effects if effect not in taken]
        return calls

    def logged(self, event: str) -> list[dict[str, str]]:
        """Return the fields of each log line with this event."""
        return [
            dict(effect.fields)
            for effect in self.effects
            if isinstance(effect, LogEvent) and effect.event == event
        ]

    def notified(self) -> list[Notify]:
        return [effect for effect in self.effects if isinstance(effect, Notify)]

    def state(self) -> StateAnswer:
        answer = self.ask(ReadState())
        assert isinstance(answer, StateAnswer)
        return answer

    def member(self, address: str) -> Member:
        return next(member for member in self.state().members if member.address == address)

    def ips(self, service: str) -> list[str] | None:
        """Return the addresses of a service's instances, or None if the service does not exist."""
        values = {stored.key: stored.value for stored in self.state().data}
        value = values.get(key(service))
        return [instance.ip for instance in value.instances] if isinstance(value, Instances) else None

    def health(self, service: str) -> list[bool]:
        values = {stored.key: stored.value for stored in self.state().data}
        value = values.get(key(service))
        return [instance.healthy for instance in value.instances] if isinstance(value, Instances) else []

    def owner(self, service: str) -> str:
        answer = self.ask(FindResponsible(service=service))
        assert isinstance(answer, ResponsibleAnswer)
        return answer.address

    def load_from(self, source: str, *data: Datum, merges_owed: tuple[str, ...] = ()) -> None:
        """Start the node, and let it load a snapshot from `source`. All other members refuse connections."""
        self.feed(Tick())
        while not self.state().loaded:
            ((call, _),) = self.take_calls(FetchSnapshot)
            snapshot = SnapshotAnswer(data=data, merges_owed=merges_owed)
            self.end_call(call, snapshot if call.target == source else CallFailure.REFUSED)

    def become_up(self, *members: str, kind: ReportAnswer | None = None) -> None:
        """Make members UP by answering a report, by default as a Nacos server. Trigger a report if needed."""
        for member in members:
            calls = self.take_calls(Report, member)
            if not calls:
                self.receive(member, Report(Member(address=member, state=MemberState.UP)))
                calls = self.take_calls(Report, member)
            for call, _ in calls:
                self.respond(call, kind or ReportAnswer())
            assert self.member(member).state is MemberState.UP


def steady_node(*data: Datum, own: str = S1, **options: Any) -> Driver:
    """Return a loaded node that has this data, with two Nacos servers as its healthy peers."""
    driver = Driver(own, **options)
    others = [member for member in (S1, S2, S3) if member != own]
    driver.load_from(others[0], *data)
    driver.become_up(*others)
    assert driver.state().ring == (S1, S2, S3)
    return driver


def run_fault_free(driver: Driver, seconds: float) -> None:
    """Advance the time while the peers accept every report and every verification."""
    end = driver.now + seconds
    while driver.now < end:
        driver.run(min(0.5, end - driver.now))
        for call, _ in driver.take_calls(Report):
            driver.respond(call, ReportAnswer())
        for call, _ in driver.take_calls(Verify):
            driver.respond(call, Accepted())


def list_instances(driver: Driver, service: str = A0, **fields: object) -> InstancesAnswer:
    answer = driver.ask(ListInstances(namespace="public", service=service, **fields))  # type: ignore[arg-type]
    assert isinstance(answer, InstancesAnswer)
    return answer
