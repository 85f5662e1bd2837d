"""The correct stores as programs, with the strongest promises that each keeps."""

import pytest

from cutheal import ExternalProgram, Wsgi, http_route
from tests.replication.stores import (
    add_wins,
    changing_raft_bugs,
    elections,
    last_writer_wins,
    primary,
    quirks,
    quorum,
    remove_wins,
)

KEYS = http_route("/keys/{key}")

SHORT_ROUNDS = ("failover", "concurrent_clients", "crash_in_catch_up", "clock_skew")

MEMBER_SCENARIOS = ("replace_node", "grow_and_shrink", "removed_node_returns")

GROWING = ("last_writer_wins", "add_wins", "remove_wins")
"""The designs that can change their members."""

FACTORIES = {
    "last_writer_wins": last_writer_wins.make_app,
    "add_wins": add_wins.make_app,
    "remove_wins": remove_wins.make_app,
    "primary": primary.make_app,
    "quorum": quorum.make_app,
    "elections": elections.make_app,
}

CONFLICTS = {design: "any" if design in ("add_wins", "remove_wins") else "latest" for design in FACTORIES}


def program(make_app, env=None, *, netns=False, **options):
    return ExternalProgram(Wsgi(make_app, env=env or {}, netns=netns), **{"data": "/keys", **options})


def program_of(design, *, netns=False):
    return program(FACTORIES[design], netns=netns, **({"leader": "/leader"} if design == "elections" else {}))


def changing_raft(store):
    """Return the program for a class of `changing_raft_bugs`."""

    def join(node, others):
        for other in others:
            other.api.post("/link", json={"peer": node.name, "address": other.plan.links[node.name]})
        others[0].api.post("/add", json={"peer": node.name})

    def leave(node, others):
        others[0].api.post("/remove", json={"peer": node.name})

    return program(changing_raft_bugs.make_app, {"STORE": store}, leader="/leader", join=join, leave=leave)


def on_store(quirk=quirks.LastWriterWins, nodes=3, **options):
    """Return the mark for a cluster of one of the quirks."""
    return pytest.mark.cluster(
        program=program(quirks.make_app, {"QUIRK": quirk.__name__}, **options), nodes=nodes
    )
