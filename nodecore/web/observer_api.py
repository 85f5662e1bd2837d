"""The handlers for test harnesses and monitoring: `/cutheal/*` and `/metrics`. Nacos has none of these.

The probe handlers never touch the core or its lock, so they respond even while the node is busy or loading.
"""

import re

from msgspec import to_builtins

from cutheal.nodecore.core.model import answers, operations
from cutheal.nodecore.core.model.records import count_instances
from cutheal.nodecore.errors import BadRequest, Forbidden
from cutheal.nodecore.runtime.wire import parameters
from cutheal.nodecore.runtime.wire.http_messages import HttpResponse, json_response
from cutheal.nodecore.runtime.wire.json_codec import decode_json
from cutheal.nodecore.runtime.wire.status_json import raft_body, state_body, state_summary_body
from cutheal.nodecore.web.admin_calls import read_status, run_command, run_query
from cutheal.nodecore.web.backend import offload_if_large
from cutheal.nodecore.web.wsgi_request import Request

_PROBE_ID = re.compile(r"[A-Za-z0-9._-]{1,128}")


def node_state(request: Request) -> HttpResponse:
    """Return the complete state of this node. `requests` counts the other requests in flight."""
    other_requests = max(0, request.backend.requests_in_flight() - 1)
    with_data = parameters.flag(request.query_parameters(), "data", default=True)
    raft = request.backend.raft_status()  # Read first, so that the data is at least as new as its indexes.
    state = run_query(request, operations.ReadState(with_data), answers.StateAnswer)
    offload_if_large(count_instances(*state.data))
    body = state_body(state) if with_data else state_summary_body(state)
    if with_data and raft is not None:
        body["raft"] = raft_body(state, raft)
    return json_response(body | {"requests": other_requests})


def raft_status(request: Request) -> HttpResponse:
    """Return this node's view of Raft: the leader, the term, the members and the log indexes."""
    status = request.backend.raft_status()
    if status is None:
        return json_response({"enabled": False})
    return json_response({"enabled": True, **to_builtins(status)})


def reset_node(request: Request) -> HttpResponse:
    """Delete all data on this node only. This requires the identity header."""
    if request.runtime.config.identity_header is None:
        raise Forbidden("access denied: to allow resets, start the node with --identity-header")
    request.authenticate_peer()
    return run_command(request, operations.ResetNode())


def set_draining(request: Request) -> HttpResponse:
    """Refuse all writes, also forwarded ones, and send the pending changes. `enabled=false` ends that."""
    request.authenticate_peer()
    enabled = parameters.flag(request.query_parameters(), "enabled", default=True)
    return run_command(request, operations.SetDraining(enabled=enabled))


def record_probe(request: Request) -> HttpResponse:
    """Record the CLOCK_MONOTONIC arrival time of the probe `id`."""
    probe_id = _validate_probe_id(parameters.required(request.query_parameters(), "id"))
    request.runtime.arrivals.record(probe_id)
    return json_response({"id": probe_id})


def probe_arrivals(request: Request) -> HttpResponse:
    """Return the arrival times of the probes `id=A,B`, with null for those that did not arrive."""
    id_list = parameters.required(request.query_parameters(), "id")
    probe_ids = [_validate_probe_id(probe_id) for probe_id in id_list.split(",")]
    return json_response({"seen": request.runtime.arrivals.arrival_times(probe_ids)})


def set_probe_dial(request: Request) -> HttpResponse:
    """Route the health checks of instances through proxies. null restores the direct connection."""
    request.authenticate_peer()
    body = decode_json(dict[str, str | None], request.body(), "the body")
    changes = {_parse_address(target): proxy and _parse_address(proxy) for target, proxy in body.items()}
    return json_response(request.runtime.health_prober.update_dial_addresses(changes))


def prometheus_metrics(request: Request) -> HttpResponse:
    """Return counters and gauges in the Prometheus text format. This works before the data is loaded."""
    from cutheal.nodecore.web.metrics_page import render_metrics  # noqa: PLC0415 - The import takes 0.1 s.

    runtime = request.runtime
    gauges = run_query(request, operations.ReadMetrics(), operations.MetricsAnswer)
    status, raft = read_status(request), request.backend.raft_status()
    return render_metrics(runtime.config.name, status, runtime.counters, gauges, raft)


def _parse_address(text: str) -> str:
    ip, _, port = text.rpartition(":")
    if not (ip and port.isascii() and port.isdigit() and int(port[:6]) <= parameters.MAX_PORT):
        raise BadRequest(f"an address: expected ip:port, got {text[:80]!r}")
    return f"{ip}:{int(port)}"


def _validate_probe_id(probe_id: str) -> str:
    if not _PROBE_ID.fullmatch(probe_id):
        raise BadRequest(f"id: expected 1 to 128 characters from A-Z a-z 0-9 . _ -, got {probe_id[:80]!r}")
    return probe_id
