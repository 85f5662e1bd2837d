"""The commands of the control API act on a real cluster, and require the secret in its URL."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest

from cutheal.harness.interactive.live_events import BUFFERED_EVENTS_MAX, LiveEventLog
from tests.interactive.conftest import ControlClient, running_cluster

SIDES = [["s1"], ["s2", "s3"]]


def next_event(events: Iterator[tuple[str, Any]], kind: str, matches: Callable[[Any], object] = bool) -> Any:
    """Return the data of the next matching event of this kind."""
    return next(data for event_kind, data in events if event_kind == kind and matches(data))


def test_a_partition_is_active_when_the_response_arrives_and_is_published(client: ControlClient) -> None:
    before = client.state()
    events = client.events(before["event"])
    result = client.execute(command="partition", sides=SIDES, cut="hold")
    (fault,) = client.state()["faults"]
    assert (fault["fault"], fault["cut"], fault["until_ms"]) == (result["fault"], "hold", None)
    assert sorted(fault["edges"]) == [["s1", "s2"], ["s1", "s3"], ["s2", "s1"], ["s3", "s1"]]
    assert next_event(events, "fault") == fault
    assert next_event(events, "order") == result
    client.execute(command="heal", fault=result["fault"])
    assert next_event(events, "fault")["until_ms"] > fault["at_ms"]
    assert client.state()["faults"] == []


def test_kill_and_restart_change_the_state_of_a_node(client: ControlClient) -> None:
    client.execute(command="kill", node="s1")
    assert [node["condition"] for node in client.state()["nodes"]] == ["killed", "running", "running"]
    client.execute(command="restart", node="s1")
    assert {node["condition"] for node in client.state()["nodes"]} == {"running"}


@pytest.mark.parametrize("command", ["pause", "resume"])
def test_a_signal_for_a_node_that_is_down_is_rejected(client: ControlClient, command: str) -> None:
    client.execute(command="kill", node="s1")
    response = client.post({"command": command, "node": "s1"})
    client.execute(command="restart", node="s1")
    assert (response.status_code, response.json()["error"]) == (400, "ValueError")


def test_log_lines_do_not_push_the_changes_of_state_out_of_the_history() -> None:
    events = LiveEventLog()
    events.add("node", node="s1", condition="killed")
    events.add_all([("log", {}), ("message", {})] * (BUFFERED_EVENTS_MAX + 1))
    assert events.after(0)[0].kind == "node"


def test_an_unexpected_exit_is_published_as_a_crash(client: ControlClient) -> None:
    before = client.state()
    os.kill(before["nodes"][2]["pid"], signal.SIGKILL)
    died = next_event(client.events(before["event"]), "node", lambda data: data["node"] == "s3")
    assert died["condition"] == "crashed"
    assert "SIGKILL" in died["why"]
    client.execute(command="restart", node="s3")


def test_ask_bypasses_cuts_reports_timeouts_and_fills_in_placeholders(client: ControlClient) -> None:
    path = "/nacos/v1/ns/instance/list?serviceName=orders"
    client.execute(command="isolate", node="s1")
    response = client.execute(command="ask", node="s1", path=path)["answer"]
    assert (response["status"], response["json"]["hosts"]) == (200, [])
    client.execute(command="pause", node="s1")
    assert client.execute(command="ask", node="s1", path=path, within_real_s=0.2)["answer"] == {
        "error": "ReadTimeout"
    }
    client.execute(command="resume", node="s1")
    client.execute(command="heal")
    output = client.execute(command="ask", node="s2", argv=["echo", "{host}:{port}", "{name}"])["answer"]
    assert output == {"status": 0, "text": f"{client.state()['nodes'][1]['address']} {{name}}\n"}


def test_a_fault_from_a_schedule_is_accepted_as_a_command(client: ControlClient) -> None:
    client.execute(fault="one-way", at_s=3.5, for_s=12, source="s1", target="s2", cut="slow(200,50)")
    assert [fault["edges"] for fault in client.state()["faults"]] == [[["s1", "s2"]]]
    client.execute(command="heal")


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ({"command": "kill", "node": "s9"}, "KeyError"),
        ({"command": "kil", "node": "s1"}, "MalformedCommand"),
        ({"command": "restart", "node": "s1", "wipe": "no"}, "MalformedCommand"),
        ({"command": "heal", "fault": 999}, "MalformedCommand"),
        ({"command": "heal", "fault": -1}, "MalformedCommand"),
        ({"command": "partition", "sides": SIDES, "cut": "holt"}, "ValueError"),
        ({"command": "lose_power"}, "Unsupported"),
    ],
)
def test_an_invalid_command_gets_400_and_changes_nothing(
    client: ControlClient, command: dict[str, Any], error: str
) -> None:
    response = client.post(command)
    assert (response.status_code, response.json()["error"]) == (400, error)
    assert {node["condition"] for node in client.state()["nodes"]} == {"running"}


def test_every_request_without_the_secret_gets_404(client: ControlClient) -> None:
    origin, _, secret = client.url.rpartition("/")
    assert len(secret) == 22, "128 bits in Base64"
    paths = [
        "",
        "/",
        "/cluster",
        "/events",
        "/commands",
        f"/{secret[:-1]}/cluster",
        f"/x{secret}/cluster",
    ]
    responses = [client.session.get(origin + path, timeout=60) for path in paths]
    responses += [client.session.post(origin + path, json={"command": "heal"}, timeout=60) for path in paths]
    assert {response.status_code for response in responses} == {404}
    for target in ("*", "//[", "/%00"):  # `requests` would refuse to send these.
        with closing(HTTPConnection(origin.removeprefix("http://"), timeout=60)) as connection:
            connection.request("GET", target)
            assert connection.getresponse().status == 404


@pytest.mark.parametrize("file", ["../test_found.py", "/tmp/test_found.py", "found.py", "no/test_found.py"])
def test_save_rejects_bad_file_names_and_paths_outside_the_project(client: ControlClient, file: str) -> None:
    response = client.post({"command": "save", "file": file})
    assert (response.status_code, response.json()["error"]) == (400, "BadFile")


@pytest.mark.skipif(not os.access("/dev/fuse", os.R_OK | os.W_OK), reason="this user cannot use FUSE")
def test_nodes_started_with_disks_can_lose_power() -> None:
    with running_cluster(["--disk", "--nodes", "1"]) as client:
        client.execute(command="lose_power", node="s1")
        assert client.state()["nodes"][0]["condition"] == "without power"
