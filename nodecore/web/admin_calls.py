"""The ways in which the catalog, operator and observer handlers query and command the node."""

from msgspec import Struct

from cutheal.nodecore.core.model import answers, operations, records
from cutheal.nodecore.errors import Unavailable
from cutheal.nodecore.runtime.wire.http_messages import OK_RESPONSE, HttpResponse, error_response
from cutheal.nodecore.web.wsgi_request import Request


def run_query[ResultT: Struct, Result: Struct](
    request: Request, operation: operations.ClientOperation, result_type: type[ResultT]
) -> ResultT:
    """Execute a read-only operation and return its result.

    Raises:
        Unavailable: The node has not loaded its data yet, or an operator has switched it off.
    """
    answer = request.backend.manager.execute(operation)
    if isinstance(answer, answers.RefusedAnswer):
        raise Unavailable(answer.message)
    assert isinstance(answer, result_type), answer
    return answer


def read_status(request: Request) -> records.ServerStatus:
    """Return the status that an operator has set, or else whether the consistency service is available."""
    overridden = run_query(request, operations.ReadSwitches(), records.SwitchDomain).overridden_server_status
    if overridden is not None:
        return overridden
    is_available = request.backend.manager.consistency.is_available()
    return records.ServerStatus.UP if is_available else records.ServerStatus.STARTING


def run_command(
    request: Request, operation: operations.ChangeSwitches | operations.ResetNode | operations.SetDraining
) -> HttpResponse:
    """Execute an operation that has no result, and return `ok` or its error."""
    answer = request.backend.manager.execute(operation)
    if isinstance(answer, answers.RefusedAnswer):
        return error_response(answer.status, answer.message, definite=answer.definite)
    return OK_RESPONSE
