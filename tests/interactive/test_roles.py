"""Interactive commands can name the leader, and `save` writes roles instead of node names."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from textwrap import dedent

import pytest

from cutheal.harness.cluster.leaders.leader_finder import LeaderSurvey
from cutheal.harness.faults.catalog import KillNode, PartitionNodes
from cutheal.harness.faults.commands import Heal, Restart
from cutheal.harness.interactive.expected_responses import without_election_results
from cutheal.harness.interactive.generated_test import GeneratedTest
from cutheal.harness.interactive.node_requests import AskNode, NodeResponse
from cutheal.harness.interactive.recorded_session import ClusterSetup, ExecutedCommand
from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.interactive.conftest import ControlClient, running_cluster

ELECTED = Path(__file__).parents[1] / "search" / "examples" / "elected.py"
SILENT_PROGRAM = """
from cutheal import ExternalProgram, Wsgi


def make_app(plan):
    def app(environ, start_response):
        start_response("200 OK", [("Content-Type", "application/json")])
        return [b"true" if plan.name == "s2" else b"false"]

    return app


SILENT = ExternalProgram(Wsgi(make_app), leader="/leads")
"""


@pytest.fixture
def elected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ControlClient]:
    """A client of three nodes that elect a random leader, which alone accepts writes."""
    shutil.copy(ELECTED, tmp_path)
    monkeypatch.setenv("PYTEST_ADDOPTS", DISABLED_PLUGINS)
    arguments = ["--program", "elected.py:NAMES_THE_LEADER", "--time-scale", "1"]
    with running_cluster(arguments, tmp_path) as client:
        yield client


@pytest.mark.slow
def test_a_saved_failover_passes_whichever_nodes_are_elected(elected: ControlClient, tmp_path: Path) -> None:
    elected.execute(command="ask", node="leader", method="POST", path="/set", json=1)
    elected.execute(command="kill", node="leader")
    elected.execute(command="ask", node="leader", path="/leader")
    assert elected.execute(command="ask", node="leader", path="/leads")["answer"]["json"] is True
    saved = elected.execute(command="save", file="test_found.py")
    source = (tmp_path / "test_found.py").read_text()
    assert saved["green"] == 2, saved["said"] + source
    assert "leader.kill()" in source
    assert not any(name in source for name in ("s1", "s2", "s3"))


def test_kill_leader_kills_it_and_restart_leader_brings_it_back(elected: ControlClient) -> None:
    [leader] = elected.execute(command="kill", node="leader")["roles"]["leader"]
    assert [node["name"] for node in elected.state()["nodes"] if node["condition"] == "killed"] == [leader]
    assert elected.execute(command="leader")["node"] != leader
    answers = elected.execute(command="ask", node="all", path="/leads")["answers"]
    assert {name: "error" in answer for name, answer in answers.items()} == {
        name: name == leader for name in ("s1", "s2", "s3")
    }
    assert "leads term" in "\n".join(elected.execute(command="logs", node=leader)["lines"])
    assert elected.execute(command="restart", node="leader")["roles"] == {"leader": [leader]}
    assert {node["condition"] for node in elected.state()["nodes"]} == {"running"}


def test_a_leader_that_logs_nothing_is_published_as_an_event(tmp_path: Path) -> None:
    (tmp_path / "silent.py").write_text(SILENT_PROGRAM)
    with running_cluster(["--program", "silent.py:SILENT"], tmp_path) as client:
        assert next(data["node"] for kind, data in client.events() if kind == "leader") == "s2"
        assert client.execute(command="leader")["node"] == "s2"


@pytest.mark.parametrize(
    ("command", "remedy"),
    [
        ({"command": "kill", "node": "leader"}, "--cp"),
        ({"command": "leader"}, "--cp"),
        ({"command": "lose_power"}, "--disk"),
        ({"command": "logs", "node": "s1", "lines": 0}, "1 to 1000"),
        ({"command": "logs", "node": "s9"}, "s9"),
    ],
)
def test_an_impossible_command_is_rejected_with_the_remedy(client: ControlClient, command, remedy) -> None:
    response = client.post(command)
    assert response.status_code == 400
    assert remedy in response.json()["said"]
    assert {node["condition"] for node in client.state()["nodes"]} == {"running"}


def generated_body(nodes: str, *commands) -> str:
    """Return the body of the test for pairs of a command and the running group, with its leader first."""
    setup = ClusterSetup(
        mark_arguments={}, nodes=nodes.split(), agents={}, netns=True, time_scale=1, command_line=""
    )
    executed = []
    for command, group in commands:
        leader, *followers = group.split() or [None]
        fault_number = 1 if isinstance(command, PartitionNodes) else None
        roles = LeaderSurvey(leader, tuple(followers))
        executed.append(ExecutedCommand(command, 0, 0, fault_number, roles=roles))
    responses = [NodeResponse(status=0)] * len(commands)
    source = GeneratedTest("test_it", setup, executed).file_source([0] * len(commands), responses)
    return dedent(source.partition("(cluster):\n")[2])


def test_a_variable_keeps_its_node_across_an_election() -> None:
    body = generated_body(
        "s1 s2 s3",
        (KillNode(node="s2"), "s2 s3 s1"),
        (AskNode(node="s1", argv=("date",)), "s1 s3"),
        (Restart(node="s2"), "s1 s3"),
    )
    assert body == dedent("""\
        leader = cluster.wait_leader(within_s=30)
        [follower_1, follower_2] = [node for node in cluster.nodes if node is not leader]
        leader.kill()
        leader_2 = cluster.wait_leader(within_s=30, among=[follower_1, follower_2])
        result = cluster.host(leader_2.name).run(["date"], within_real_s=10)
        assert result.returncode == 0
        leader.restart()
    """)


def test_only_the_winners_side_of_a_partition_is_assigned_again() -> None:
    body = generated_body(
        "a b c d e",
        (PartitionNodes(sides=(("a", "b"), ("c", "d", "e"))), "a b c d e"),
        (KillNode(node="c"), "d e a b c"),
        (KillNode(node="b"), "d e a b"),
        (Heal(), ""),
    )
    assert "[follower_5, follower_6] = [node for node in [follower_2, follower_3, follower_4] if" in body
    assert body.endswith("    follower_5.kill()\n    follower_1.kill()\n")


def test_nodes_outside_the_election_and_earlier_targets_keep_their_names() -> None:
    body = generated_body(
        "db1 db2 db3 web",
        (KillNode(node="db1"), ""),
        (PartitionNodes(sides=(("web",), ("db2",))), "db3 db2"),
        (Restart(node="db1"), "db3 db2"),
    )
    assert body == dedent("""\
        cluster["db1"].kill()
        leader = cluster.wait_leader(within_s=30)
        [follower_1] = [node for node in [cluster["db2"], cluster["db3"]] if node is not leader]
        with cluster.partition(["web"], [follower_1]):
            cluster["db1"].restart()
    """)


@pytest.mark.parametrize(
    ("body", "asserted"),
    [
        ({"leader": "s2:2380", "value": "s20"}, "{'leader': ANY, 'value': 's20'}"),
        (
            {"header": {"raft_term": "2"}, "currentTerm": 2},
            "{'header': {'raft_term': ANY}, 'currentTerm': ANY}",
        ),
        ({"term": "tea", "midterm": 2}, "{'term': 'tea', 'midterm': 2}"),
        ({"match": {"s1": 7}}, "{'match': ANY}"),
        (["leads term 3", "ok"], "[ANY, 'ok']"),
    ],
)
def test_node_names_and_terms_are_not_asserted(body, asserted) -> None:
    response = without_election_results(NodeResponse(status=200, json=body), ["s1", "s2"])
    assert repr(response.json) == asserted
