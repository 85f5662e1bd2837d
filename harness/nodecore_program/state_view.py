"""Turns a node's response to `GET /cutheal/state` into the `View` that waits compare and reports show."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from cutheal.harness.nodecore_program.raft import LEADER
from cutheal.harness.programs.protocol import LogView, View

Json = Mapping[str, Any]

_NAME_FIELDS = ("ip", "port", "cluster", "healthy")
_DEFAULTS = {"enabled": True, "weight": 1.0}


def outline_view(state: Json) -> View:
    """Return the view of a state without data."""
    members = state["members"]
    states = " ".join(f"{member['address']}={member['state']}" for member in members)
    flags = " ".join(name for name in ("loaded", "stalled") if state[name]) or "not loaded"
    return View(
        ready=state["loaded"],
        sees=tuple(sorted(member["address"] for member in members if member["state"] == "UP")),
        knows=tuple(member["address"] for member in members),
        pending=state["pending"],
        at_work=state["calls"] + state["requests"],
        lines=(
            f"members {states}",
            f"ring {' '.join(state['ring'])}; {flags}; {state['pending']} changes pending",
        ),
    )


def full_view(state: Json, *, runs_raft: bool) -> View:
    """Return the view of a state with data."""
    outline = outline_view(state)
    data = {key: list(map(_summary, instances)) for key, instances in state["services"].items()}
    persistent = {key: list(map(_summary, instances)) for key, instances in _persistent_lists(state).items()}
    lines = (f"{key}: {', '.join(entries) or '-'}" for key, entries in (data | persistent).items())
    return replace(
        outline,
        data=data,
        digest=state["digest"],
        lines=(*outline.lines, *lines),
        status_lines=outline.lines,
        pending_for=state.get("pending_for"),
        details={key: list(_entries(instances)) for key, instances in state["services"].items()},
        log=_log_view(state) if runs_raft else None,
    )


def _log_view(state: Json) -> LogView:
    raft = state["raft"]
    data = {key: list(_entries(instances)) for key, instances in _persistent_lists(state).items()}
    data |= {f"{key} (service)": list(_fields(record)) for key, record in raft["services"].items()}
    if raft["switches"]:
        data["switches"] = list(_fields(raft["switches"]))
    return LogView(
        member=state["address"],
        members=tuple(raft["members"]),
        is_leader=raft["state"] == LEADER,
        term=raft["term"],
        last_index=raft["last_index"],
        applied_index=raft["applied_index"],
        problem=raft["problem"] or None,
        data=data,
    )


def _persistent_lists(state: Json) -> dict[str, Sequence[Json]]:
    return {f"{key} (persistent)": instances for key, instances in state["persistent"].items()}


def _summary(instance: Json) -> str:
    address = f"{instance['ip']}:{instance['port']}"
    return address if instance["healthy"] else f"{address} unhealthy"


def _entries(instances: Sequence[Json]) -> Iterator[str]:
    """Yield an entry for each instance and each unusual field, so that a difference names only that field."""
    for instance in instances:
        name = f"{instance['ip']}:{instance['port']}"
        if instance["cluster"] != "DEFAULT":
            name += f" in {instance['cluster']}"
        yield name if instance["healthy"] else f"{name} unhealthy"
        unusual = {
            field: value
            for field, value in instance.items()
            if field not in _NAME_FIELDS and value != _DEFAULTS.get(field)
        }
        yield from _fields(unusual, f"{name} ")


def _fields(record: Json, prefix: str = "") -> Iterator[str]:
    for name, value in sorted(record.items()):
        if isinstance(value, dict):
            yield from _fields(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}={value!r}"
