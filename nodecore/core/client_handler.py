"""Dispatches client operations, and forwards writes to the responsible node (R10).

A node executes an instance write only if it is responsible according to its own ring. A write is forwarded at
most once.
"""

from functools import partial

from cutheal.nodecore.core import observer
from cutheal.nodecore.core.model import answers, events, messages, operations, records
from cutheal.nodecore.core.model.records import ServerStatus
from cutheal.nodecore.core.naming.services import NO_CP
from cutheal.nodecore.core.parts import NodeParts
from cutheal.nodecore.core.persistent.requests import PersistentRequests
from cutheal.nodecore.errors import BadRequest, NotImplementedYet, NotLoaded, OutcomeUnknown, Unavailable


class ClientHandler:
    """Answers the requests of clients, whether they arrive directly or through a peer."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._cp = PersistentRequests(parts) if parts.has_cp else None
        self._is_draining = False

    def would_forward(self, operation: operations.ClientOperation) -> bool:
        """Return whether another member is responsible for an operation."""
        return (
            isinstance(operation, operations.InstanceWrite)
            and _is_ephemeral(operation)
            and not self._parts.members.owns(operation.service)
        )

    def answer(  # noqa: C901, PLR0911, PLR0912 - one case per operation
        self, request: events.ClientRequest, now: float
    ) -> answers.Answer | None:
        """Return the answer to a request, or None if it was forwarded and will be answered later."""
        parts = self._parts
        # The order matters: the first operations work even if the node has not loaded or is switched off.
        match request.operation:
            case operations.ReadState(with_data=with_data):
                return observer.state_of(parts, now, with_data=with_data)
            case operations.ReadMetrics():
                return observer.metrics_of(parts)
            case operations.SetDraining(enabled=enabled):
                self._is_draining = enabled
                parts.sync.expedite(now)
                return answers.Done()
            case operations.ReadSwitches():
                return parts.switches.current
            case operations.ResetNode():
                return observer.reset(parts, now)
            case operations.CpCompleted(operation=operations.ChangeSwitches()):
                return answers.Done()
            case operations.ChangeSwitches() as operation:
                return self._change_switches(operation)
            case _ if not parts.load.loaded:
                message = f"{parts.config.name} has not loaded its data yet: try another node, or retry later"
                return answers.RefusedAnswer(NotLoaded.status, message)
            case operation if self._is_draining and isinstance(operation, operations.DataWrite):
                message = f"{parts.config.name} is leaving the cluster: retry later, or on another node"
                return answers.RefusedAnswer(Unavailable.status, message)
            case operation if request.forwarded_by is None and (refusal := self._check_status(operation)):
                return refusal
            case operation if self._cp and (cp_answer := self._cp.prepare(operation)):
                return cp_answer
            case operations.CpCompleted() as operation:
                return self._cp.complete(operation, now) if self._cp else answers.Done()
            case operations.FindResponsible(service=service):
                return operations.ResponsibleAnswer(parts.members.owner(service))
            case operations.ReadMembers():
                return answers.MembersAnswer(parts.members.entries())
            case operations.GetInstance() as operation:
                return parts.instances.get_ephemeral(operation)
            case operations.ListInstances() as operation:
                return parts.instances.list_instances(operation, now)
            case operations.ListSubscribers() as operation:
                subscribers = parts.pushes.active_subscribers((operation.namespace, operation.service), now)
                return answers.SubscribersAnswer(operation, tuple(subscribers))
            case operations.PutRecord() | operations.RemoveRecord() | operations.ReadRecord() as operation:
                return parts.instances.execute_record_operation(operation, now)
            case operation:
                if isinstance(operation, operations.InstanceWrite):
                    return self._write(request, operation, now)
                return parts.services.execute(operation, now)

    def _change_switches(self, operation: operations.ChangeSwitches) -> answers.Answer:
        if self._cp and (cp_answer := self._cp.prepare(operation)):
            return cp_answer
        self._parts.switches.change_locally(operation)
        self._parts.effects.log("info", "switches_changed", **dict(operation.changes))
        return answers.Done()

    def _check_status(self, operation: operations.ClientOperation) -> answers.RefusedAnswer | None:
        """Return a refusal if the `overriddenServerStatus` switch forbids an operation."""
        status = self._parts.switches.current.overridden_server_status
        if status is None or status is ServerStatus.UP:
            return None
        is_forbidden_read = (
            isinstance(operation, operations.NamingRead) and status is not ServerStatus.READ_ONLY
        )
        is_forbidden_write = (
            isinstance(operation, operations.NamingWrite) and status is not ServerStatus.WRITE_ONLY
        )
        if is_forbidden_read or is_forbidden_write:
            return answers.RefusedAnswer(503, f"server is {status} now, please try again later!")
        return None

    def _write(
        self, request: events.ClientRequest, operation: operations.InstanceWrite, now: float
    ) -> answers.Answer | None:
        parts = self._parts
        if not _is_ephemeral(operation):  # Only a node without CP gets here with a persistent write.
            if isinstance(operation, operations.ChangeMetadata):
                return records.Instances()  # There are no persistent instances to change.
            message = f"{operation.service}: the instance is not ephemeral; {NO_CP}"
            return answers.RefusedAnswer(NotImplementedYet.status, message)

        owner = parts.members.owner(operation.service)
        clock = parts.replica.clock
        if owner == parts.members.own_address:
            if request.forwarded_by is not None:
                clock.observe(request.forwarded_by.written)
            if isinstance(operation, operations.SetHealth):
                return parts.health_replicator.set_by_operator(operation)
            return parts.instances.write(operation, now)

        if request.forwarded_by is not None:  # The rings differ, and forwarding again could loop.
            peer = request.forwarded_by.address or "that named no address"
            message = f"receive invalid redirect request from peer {peer}"
            return answers.RefusedAnswer(BadRequest.status, message)
        forward = messages.Forward(operation, clock.max_number)
        callback = partial(self._on_forward_ended, request, owner)
        parts.effects.call_peer(
            owner, forward, callback, events.Lane.FORWARD, parts.timings.forward_timeout_s
        )
        return None

    def _on_forward_ended(
        self, request: events.ClientRequest, owner: str, outcome: events.CallOutcome, _now: float
    ) -> None:
        match outcome:
            case messages.ForwardAnswer(answer, written):
                self._parts.replica.clock.observe(written)
            case answers.RefusedAnswer():
                answer = outcome
            case messages.NotLoadedAnswer():
                message = f"the responsible node {owner} has not loaded its data yet"
                answer = answers.RefusedAnswer(NotLoaded.status, message)
            case _:
                message = f"the responsible node {owner} did not answer: {outcome}; it may have executed this"
                answer = answers.RefusedAnswer(OutcomeUnknown.status, message, definite=False)
        self._parts.effects.add(events.Reply(request.request_id, answer))


def _is_ephemeral(operation: operations.InstanceWrite) -> bool:
    match operation:
        case operations.RegisterInstance(instance=instance) | operations.Beat(instance=instance):
            return instance is None or instance.ephemeral
        case operations.SetHealth():
            return True
        case _:
            return operation.ephemeral is not False
