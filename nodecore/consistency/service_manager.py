"""Turns the operations of clients into reads and writes of the consistency service, as in Nacos (R4)."""

from dataclasses import dataclass

from cutheal.nodecore.consistency import distro, service
from cutheal.nodecore.consistency.protocol import CommandRequest
from cutheal.nodecore.core.model import answers, commands, events, operations, records
from cutheal.nodecore.core.model.datum_keys import ephemeral_key
from cutheal.nodecore.errors import NodeError, OutcomeUnknown
from cutheal.nodecore.runtime.driver import Runtime, wait_for_reply


@dataclass(frozen=True, slots=True)
class ServiceManager:
    """Executes each operation as requests for keys. The service chooses the protocol for each key.

    An operation on an ephemeral list is itself the command of its request. Any other operation goes to the
    core first, which either answers it from this node's state, or validates it and names the request to make.
    """

    runtime: Runtime
    consistency: service.ConsistencyService

    def execute(
        self, operation: operations.ClientOperation, forwarded_by: events.Forwarder | None = None
    ) -> answers.Answer:
        """Execute an operation, and wait for its answer.

        Args:
            operation: The operation to execute.
            forwarded_by: The peer that forwarded it, or None if it comes directly from a client.

        Raises:
            NodeError: The operation failed, or its outcome is indeterminate.
            WouldBlock: This thread must not block, so the operation was not executed.
        """
        answer = self._submit(operation, forwarded_by)
        if not isinstance(answer, answers.CpRequired):
            return answer
        request = answer.request
        if isinstance(request, commands.Query):
            datum = self.consistency.get(request.key)
            record = None if datum is None else datum.value
        else:
            response = self.consistency.write(request)
            if not response.success:
                return answers.RefusedAnswer(response.status, response.error_message)
            record = response.data if isinstance(response.data, records.Record) else None
        try:
            return self._submit(operations.CpCompleted(answer.operation, record))
        except NodeError as error:
            message = f"CP accepted the request, but this node could not complete it: {error}"
            raise OutcomeUnknown(message) from error

    def _submit(
        self, operation: operations.ClientOperation, forwarded_by: events.Forwarder | None = None
    ) -> answers.Answer:
        key = _ephemeral_key_of(operation)
        if key is None:
            return wait_for_reply(self.runtime.submit(operation, forwarded_by))
        request = CommandRequest(distro.GROUP, key, operation, forwarded_by)
        is_read = isinstance(operation, (operations.ListInstances, operations.GetInstance))
        response = self.consistency.read(request) if is_read else self.consistency.write(request)
        return response.data  # type: ignore[return-value]  # The data for a command is the core's answer.


def _ephemeral_key_of(operation: operations.ClientOperation) -> str | None:
    """Return the key of the ephemeral list that an operation may read or change, or None if there is none.

    If a request does not say which kind of instance it means, that depends on a switch or on the stored
    lists. The core decides it in the same step in which it executes the command, and answers with a request
    for the persistent key if the instance is not ephemeral.
    """
    match operation:
        case operations.Beat() | operations.ListInstances() | operations.DeleteService():
            is_ephemeral = True
        case operations.RegisterInstance():
            is_ephemeral = operation.instance.ephemeral
        case (
            operations.DeregisterInstance()
            | operations.PatchInstance()
            | operations.ChangeMetadata()
            | operations.GetInstance()
        ):
            is_ephemeral = operation.ephemeral is not False
        case operations.CpCompleted(operation=operations.DeleteService() as delete):
            return _ephemeral_key_of(delete)  # The persistent data is gone, and the ephemeral list follows.
        case _:
            return None
    return ephemeral_key(operation.namespace, operation.service) if is_ephemeral else None
