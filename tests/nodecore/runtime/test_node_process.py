"""The node as a process: its ready line, exit status, signals and reset endpoint."""

import json
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.__main__ import EXIT_MISCONFIGURED, EXIT_PORT_TAKEN, main
from cutheal.nodecore.core.model.events import ClientRequest
from cutheal.nodecore.core.model.operations import ResetNode
from tests.nodecore.runtime.application import A1, INSTANCE, wsgi_client
from tests.nodecore.runtime.node_process import START_REAL_S, node_process
from tests.nodecore.runtime.scripted import ScriptedCore, config

STANDALONE_FLAGS = ("--client-port", "0", "--log-level", "debug")


@pytest.mark.needs_linux
def test_standalone_node_serves_both_ports_and_dumps_stacks(tmp_path: Path) -> None:
    """It must not import the CP layer, because cryptography takes a tenth of a second to load."""
    with node_process(tmp_path, *STANDALONE_FLAGS) as node:
        assert node.ready["address"] == node.ready["client_url"].removeprefix("http://")
        assert (node.ready["pid"], "raft" in node.ready) == (node.process.pid, False)
        assert "cryptography" not in Path(f"/proc/{node.process.pid}/maps").read_text()
        assert node.request("POST", INSTANCE, params=A1).text == "ok"
        for on_peer_port in (False, True):
            listed = node.request("GET", INSTANCE + "/list", params={"serviceName": "a"}, peer=on_peer_port)
            assert [host["ip"] for host in listed.json()["hosts"]] == ["10.0.0.1"]
        assert node.request("GET", "/cutheal/raft").json() == {"enabled": False}
        assert "nodecore_raft_term" not in node.request("GET", "/metrics").text
        node.process.send_signal(signal.SIGUSR1)
        wait_for("the stacks", node.log_text, lambda text: "_run_timer" in text, START_REAL_S)
        assert node.terminate() == 0
        assert node.log_text().count("event=peer_identity_unset") == 1
        assert "event=stopped" in node.log_text()


def test_node_survives_a_full_log_disk(tmp_path: Path) -> None:
    (tmp_path / "node.log").symlink_to("/dev/full")
    with node_process(tmp_path, *STANDALONE_FLAGS) as node:
        assert node.request("POST", INSTANCE, params=A1).text == "ok"
        assert node.terminate() == 0


NODE_WITH_SIGTERM_BLOCKED = """
import signal, sys, threading
from cutheal.nodecore import __main__ as program
from cutheal.nodecore.web import waitress_servers

waitress_servers._POLL_TIMEOUT_S = 3600.0
threading.Thread(target=threading.Event().wait, daemon=True).start()
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
sys.exit(program.main(["--client-port", "0"]))
"""


def test_sigterm_delivered_to_another_thread_stops_the_node() -> None:
    """Such a signal does not interrupt the poll, like one that arrives just before the poll starts."""
    with subprocess.Popen(
        [sys.executable, "-c", NODE_WITH_SIGTERM_BLOCKED],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    ) as node:
        assert node.stdout is not None
        try:
            assert json.loads(node.stdout.readline())["pid"] == node.pid
            node.send_signal(signal.SIGTERM)
            assert node.wait(START_REAL_S) == 0
        finally:
            node.kill()


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # Process exit normally closes the ports.
@pytest.mark.parametrize(
    ("flags", "named"),
    [
        ("--time-scale 0.001", "time_scale 0.02 0.001"),
        ("--nonsense", "--nonsense"),
        ("--members-file /nowhere/x", "/nowhere/x"),
        ("--host 0.0.0.0", "host address 0.0.0.0"),
        ("--raft-port 0 --member 127.0.0.1:1,127.0.0.1:2", "identity_header identity_value"),
        ("--data-dir x", "data_dir raft_port"),
        ("--raft-port 0 --set timings.raft_append_s=30", "timings.raft_election_min_s timings.raft_append_s"),
        ("--raft-port 70000", "raft_port 70000"),
        ("--raft-port 0 --raft-dial a", "--raft-dial LEFT=RIGHT 'a'"),
    ],
)
def test_invalid_configuration_exits_2_with_one_line(
    capsys: pytest.CaptureFixture[str], flags: str, named: str
) -> None:
    assert main(["--client-port", "0", *flags.split()]) == EXIT_MISCONFIGURED == 2
    printed = capsys.readouterr()
    assert (printed.out, printed.err.count("\n")) == ("", 1)
    assert all(name in printed.err for name in ("nodecore: ", *named.split()))


def test_port_in_use_exits_1_with_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        assert main(["--client-port", str(port)]) == EXIT_PORT_TAKEN == 1
    printed = capsys.readouterr().err
    assert printed.startswith(f"nodecore: the client port 127.0.0.1:{port} cannot be bound: Address already")
    assert printed.count("\n") == 1


# A node with CP enabled.


@pytest.mark.endpoint("GET /cutheal/raft", "GET /metrics")
@pytest.mark.requirement("R3")
def test_standalone_node_with_cp_elects_itself(tmp_path: Path) -> None:
    """The node is ready before it has a leader."""
    with node_process(
        tmp_path,
        *("--client-port", "0", "--raft-port", "0", "--time-scale", "0.05"),
        *("--data-dir", str(tmp_path / "data")),
    ) as node:
        assert node.ready["raft"].startswith("127.0.0.1:")
        status = wait_for(
            "it leads",
            lambda: node.request("GET", "/cutheal/raft").json(),
            lambda r: r["leader"],
            START_REAL_S,
        )
        assert (status["enabled"], status["state"], status["leader"]) == (
            True,
            "leader",
            node.ready["address"],
        )
        assert status["members"] == [node.ready["address"]]
        page = node.request("GET", "/metrics").text
        assert "nodecore_raft_term 1.0" in page
        assert f'nodecore_raft_role{{leader="{status["leader"]}",role="leader"}} 1.0' in page
        assert "event=raft_leader state=leader" in node.log_text()
        assert node.terminate() == 0


# Authorization of a reset and of a drain.

RESET = "/cutheal/reset"


@pytest.mark.endpoint("POST /cutheal/reset")
def test_reset_requires_the_peer_identity() -> None:
    with wsgi_client(node_config=config(identity_header="X-Id", identity_value="secret")) as client:
        client("POST", INSTANCE, A1)
        for headers in ({}, {"X-Id": "guess"}):
            assert client("POST", RESET, headers=headers).status == 403
        assert client("GET", "/cutheal/state").json()["services"]
        response = client("POST", RESET, headers={"X-Id": "secret"})
        assert (response.status, response.text) == (200, "ok")
        state = client("GET", "/cutheal/state").json()
    assert (state["services"], state["pending"], state["calls"], state["requests"]) == ({}, 0, 0, 0)


@pytest.mark.endpoint("PUT /cutheal/drain")
def test_a_draining_node_refuses_even_forwarded_writes_until_a_member_ends_that() -> None:
    identity = {"X-Id": "secret"}
    forwarded = identity | {"User-Agent": "Nacos-Server:1.4.2"}
    with wsgi_client(node_config=config(identity_header="X-Id", identity_value="secret")) as client:
        assert client("PUT", "/cutheal/drain").status == 403
        assert client("POST", INSTANCE, A1).status == 200
        assert client("PUT", "/cutheal/drain", headers=identity).status == 200
        assert [client("POST", INSTANCE, A1, headers=sent).status for sent in ({}, forwarded)] == [503, 503]
        assert client("GET", INSTANCE, A1).status == 200
        assert client("PUT", "/cutheal/drain", {"enabled": "false"}, headers=identity).status == 200
        assert client("POST", INSTANCE, A1).status == 200


def test_reset_is_forbidden_without_a_configured_identity() -> None:
    """Accepting third-party members must not let anyone erase the node.

    The request never reaches the core.
    """
    core = ScriptedCore()
    with wsgi_client(core) as client:
        response = client("POST", RESET)
    assert (response.status, "--identity-header" in response.text) == (403, True)
    operations = [event.operation for event, _ in core.events if isinstance(event, ClientRequest)]
    assert ResetNode() not in operations
