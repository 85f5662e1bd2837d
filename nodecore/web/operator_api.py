"""The handlers of Nacos' operator API: the status of this node, its switches, and its view of the members."""

from cutheal.nodecore.core.model import answers, operations, records
from cutheal.nodecore.runtime.wire import parameters
from cutheal.nodecore.runtime.wire.http_messages import HttpResponse, envelope, json_response
from cutheal.nodecore.runtime.wire.member_codec import member_body
from cutheal.nodecore.runtime.wire.status_json import metrics_body
from cutheal.nodecore.runtime.wire.switch_codec import parse_switch_changes, switches_body
from cutheal.nodecore.web.admin_calls import read_status, run_command, run_query
from cutheal.nodecore.web.wsgi_request import Request


def metrics(request: Request) -> HttpResponse:
    """Return the node's status, its counts and the machine's load. This works before the data is loaded."""
    return json_response(metrics_body(read_status(request), _read_metrics(request)))


def get_switches(request: Request) -> HttpResponse:
    """Return all switches as they are set on this node."""
    return json_response(switches_body(_read_switches(request)))


def set_switch(request: Request) -> HttpResponse:
    """Set a switch on all nodes through CP. With `debug=true`, or without CP, set it on this node only."""
    params = request.parameters()
    entry = parameters.required(params, "entry")
    value = parameters.optional(params, "value")
    changes = parse_switch_changes(entry, value, _read_switches(request))
    is_local = parameters.is_true(params, "debug")
    return run_command(request, operations.ChangeSwitches(changes, is_local))


def responsible_server(request: Request) -> HttpResponse:
    """Return the member that owns a service, according to this node's ring."""
    service = parameters.grouped_service(request.parameters())
    owner = run_query(request, operations.FindResponsible(service=service), operations.ResponsibleAnswer)
    return json_response({"responsibleServer": owner.address})


def health_server(request: Request) -> HttpResponse:
    """Return a one-line status message, for liveness checks."""
    services = _read_metrics(request).services
    name = request.runtime.config.name
    return json_response({"msg": f"{name} is {read_status(request)}, services: {services}"})


def health_checkers(_request: Request) -> HttpResponse:
    """List the types of health checks for persistent instances. Ephemeral instances use heartbeats."""
    return json_response({kind: {"type": kind} for kind in ("TCP", "HTTP", "MYSQL", "NONE")})


def servers(request: Request) -> HttpResponse:
    """List all members, or only those that are UP if `healthy=true`."""
    up_only = parameters.flag(request.parameters(), "healthy", default=False)
    members = [m for m in _read_members(request) if m.state is answers.MemberState.UP or not up_only]
    return json_response({"servers": [member_body(member) for member in members]})


def list_members(request: Request) -> HttpResponse:
    """List the members. `keyword` filters by a prefix of the address."""
    prefix = parameters.optional(request.parameters(), "keyword")
    members = [member for member in _read_members(request) if member.address.startswith(prefix)]
    return json_response(envelope([member_body(member) for member in members]))


def member_addresses(request: Request) -> HttpResponse:
    """List the `ip:port` of every member."""
    return json_response(envelope([member.address for member in _read_members(request)]))


def own_member(request: Request) -> HttpResponse:
    """Return this node's own entry in the member list."""
    own_address = request.runtime.config.address
    member = next(member for member in _read_members(request) if member.address == own_address)
    return json_response(envelope(member_body(member)))


def own_health(request: Request) -> HttpResponse:
    """Return the status of this node, such as UP or STARTING. This works before the data is loaded."""
    return json_response(envelope(read_status(request)))


def lookup_state(request: Request) -> HttpResponse:
    """Return the source of this node's member list, and whether that source is healthy."""
    return json_response(envelope(request.runtime.lookup_poller.state()))


def _read_metrics(request: Request) -> operations.MetricsAnswer:
    return run_query(request, operations.ReadMetrics(), operations.MetricsAnswer)


def _read_switches(request: Request) -> records.SwitchDomain:
    return run_query(request, operations.ReadSwitches(), records.SwitchDomain)


def _read_members(request: Request) -> tuple[answers.Member, ...]:
    return run_query(request, operations.ReadMembers(), answers.MembersAnswer).members
