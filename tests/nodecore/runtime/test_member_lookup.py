"""Membership changes at run time, from a members file or a polled address server (R16)."""

import io
import os
import socket
from pathlib import Path
from typing import Any

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.config import NodeConfig, Timings
from cutheal.nodecore.core.model.events import MembersChanged
from cutheal.nodecore.runtime.cluster_conf import LookupFailed, MemberList, parse_members
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.runtime.lookup_poller import FAILURES_UNTIL_UNHEALTHY, LookupPoller
from cutheal.nodecore.runtime.member_lookup import LookupKind, create_lookup, fetch_initial_members
from tests.doubles.address_server import ResponseMode, address_server
from tests.doubles.peer import peer, read_request, whole
from tests.nodecore.runtime.node_process import START_REAL_S, node_process
from tests.nodecore.runtime.scripted import ScriptedCore, config, log_text, running

OWN = "127.0.0.1:8848"
OTHER = "127.0.0.1:9"
FAULTY_MODES = [mode for mode in ResponseMode if mode is not ResponseMode.GOOD]
STANDALONE_FLAGS = (
    "--client-port",
    "0",
    "--time-scale",
    "0.05",
    "--set",
    "timings.call_timeout_min_real_s=0.05",
)


class ManualPoller:
    """A lookup poller that the test drives, with the member lists that it reported."""

    def __init__(self, settings: NodeConfig) -> None:
        self.log = io.StringIO()
        self.reported: list[MemberList] = []
        self.lookup = create_lookup(settings)
        first = fetch_initial_members(self.lookup)
        log = LogWriter("s1", "debug", self.log)
        self.lookup_poller = LookupPoller(self.lookup, first, settings.address, log, self.reported.append)

    def poll(self, times: int = 1) -> None:
        for _ in range(times):
            self.lookup_poller.poll()

    def logged(self, event: str) -> int:
        return self.log.getvalue().count(f"event={event} ")


def file_poller(path: Path, text: str) -> ManualPoller:
    path.write_text(text)
    return ManualPoller(config(members=(), members_file=str(path)))


# The members file.


@pytest.mark.requirement("R16")
def test_changed_file_is_reported_once_it_is_stable(tmp_path: Path) -> None:
    """The writer may not have finished, so two polls must see the same content."""
    file = tmp_path / "cluster.conf"
    poller = file_poller(file, OWN)
    poller.poll(3)
    assert poller.reported == []
    file.write_text(f"{OWN}\n127.0.0.1:77")
    poller.poll()
    file.write_text(f"{OWN}\n127.0.0.1:7777=127.0.0.1:1234\n")
    poller.poll()
    assert poller.reported == []
    poller.poll(2)
    assert poller.reported == [MemberList((OWN, "127.0.0.1:7777"), {"127.0.0.1:7777": "127.0.0.1:1234"})]


@pytest.mark.requirement("R16")
@pytest.mark.parametrize("bad", ["", "# nobody\n", f"{OWN}\nnot an address\n", f"{OWN}=\n", "\x00\x01", None])
def test_invalid_file_keeps_the_last_good_list_and_logs_once(tmp_path: Path, bad: str | None) -> None:
    """The file may be empty, malformed or missing. It is used again once it is valid."""
    file = tmp_path / "cluster.conf"
    poller = file_poller(file, f"{OWN}\n{OTHER}\n")
    file.unlink() if bad is None else file.write_text(bad)
    poller.poll(5)
    assert poller.reported == []
    assert poller.logged("lookup_failed") == 1
    assert f"kept={OWN},{OTHER}" in poller.log.getvalue()
    assert str(file) in poller.lookup_poller.state().problem
    file.write_text(f"{OWN}\n")
    poller.poll(2)
    assert poller.reported == [MemberList((OWN,))]
    assert poller.logged("lookup_recovered") == 1
    assert poller.lookup_poller.state().problem == ""


@pytest.mark.requirement("R16")
def test_unchanged_file_is_not_reread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Reading it sixteen times a second would cost more than the node's heartbeats."""
    monkeypatch.setattr("cutheal.nodecore.runtime.member_lookup._MTIME_SETTLE_S", 0.0)
    file = tmp_path / "cluster.conf"
    poller = file_poller(file, OWN)
    with monkeypatch.context() as unreadable:
        unreadable.setattr(
            "cutheal.nodecore.runtime.member_lookup.read_text", lambda *_, **__: pytest.fail("it was read")
        )
        poller.poll(5)
    file.write_text(f"{OWN}\n{OTHER}\n")
    poller.poll(2)
    assert poller.reported == [MemberList((OWN, OTHER))]


@pytest.mark.requirement("R16")
def test_old_file_is_reread_if_only_its_mtime_differs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cutheal.nodecore.runtime.member_lookup._MTIME_SETTLE_S", 0.0)
    file = tmp_path / "cluster.conf"
    poller = file_poller(file, f"{OWN}\n127.0.0.1:8\n")
    file.write_text(f"{OWN}\n127.0.0.1:9\n")
    os.utime(file, (1, 1))
    poller.poll(2)
    assert poller.reported == [MemberList((OWN, OTHER))]


@pytest.mark.requirement("R16")
def test_recent_file_is_reread_despite_unchanged_size_and_mtime(tmp_path: Path) -> None:
    """Two writes within one tick of the kernel's clock have the same mtime."""
    file = tmp_path / "cluster.conf"
    poller = file_poller(file, f"{OWN}\n127.0.0.1:8\n")
    before = file.stat()
    file.write_text(f"{OWN}\n127.0.0.1:9\n")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    poller.poll(2)
    assert poller.reported == [MemberList((OWN, OTHER))]


@pytest.mark.parametrize(
    ("text", "found"),
    [
        # Our extension gives a member's dial address and Raft address, and overrides the configuration.
        ("h:1=h:2, 10.0.0.1 # x=y", "h:1=h:2= 10.0.0.1:8848=b:3="),
        ("h:1=h:2=h:3", "h:1=h:2=h:3"),
        # IPv6 addresses are bracketed, as in Nacos, and are normalized.
        ("[::1]\n[0:0::1]:8849, [FE80::A]:1=[::1]:2", "[::1]:8848== [::1]:8849== [fe80::a]:1=[::1]:2="),
        # Some systems number their members.
        ("server.1=10.0.0.1:8848, SERVER.12 = 10.0.0.1", "10.0.0.1:8848=b:3="),
        ("server.1:8848=h:1", "server.1:8848=h:1="),
    ],
)
def test_member_list_parses_addresses_and_dial_overrides(text: str, found: str) -> None:
    members = parse_members(text, "there", (("h:1", "a:2"), ("10.0.0.1:8848", "b:3")))
    dial, raft = members.dial, members.raft_dial
    assert [f"{n}={dial.get(n, '')}={raft.get(n, '')}" for n in members.addresses] == found.split()


def test_members_file_tolerates_bom_crlf_and_comments(tmp_path: Path) -> None:
    text = f"{OWN}\r\n{OTHER} ".encode("utf-8-sig") + "# 节点\r\n".encode()
    (tmp_path / "cluster.conf").write_bytes(text)
    found = fetch_initial_members(
        create_lookup(config(members=(), members_file=str(tmp_path / "cluster.conf")))
    )
    assert found == MemberList((OWN, OTHER))


@pytest.mark.parametrize(
    "wrong",
    [
        *("a b:1", ":1", "h:0", "h:65536", "h:1=", "h:1=x:y", "h:1=h:2=h:3=h:4", "<html>", "h:1e3"),
        *("127.0.0.1：8848", "::1", "[::1", "[::g]:1", "127.0.0.256", "127.0.0:1", "数据:1"),
    ],
)
def test_invalid_address_is_reported_with_its_line_number(wrong: str) -> None:
    with pytest.raises(LookupFailed) as refused:
        parse_members(f"{OWN}\n{wrong}\n", "there")
    message = str(refused.value)
    assert message.startswith("there, line 2: ")
    assert message.endswith(f"got {wrong!r}")


# The address server.


@pytest.mark.requirement("R16")
@pytest.mark.parametrize("mode", FAULTY_MODES)
def test_faulty_address_server_keeps_the_last_good_list(mode: ResponseMode) -> None:
    """A failure is logged once. After 12 in a row, the lookup is unhealthy until a poll succeeds."""
    with address_server() as server:
        server.members = (f"\ufeff{OWN}\r", OTHER)  # Windows editors write a BOM and CRLF.
        # Only the slow modes may time out. A second failure reason would add a second log line.
        timeout_s = 0.05 if mode in {ResponseMode.SLOW, ResponseMode.TRICKLE} else 20.0
        timings = Timings(call_timeout_min_real_s=timeout_s, lookup_server_timeout_s=timeout_s)
        poller = ManualPoller(config(members=(), address_server=server.url, timings=timings))
        server.mode = mode
        poller.poll(FAILURES_UNTIL_UNHEALTHY - 1)
        assert poller.lookup_poller.state().healthy
        poller.poll(2)
        state = poller.lookup_poller.state()
        assert (state.kind, state.location) == (LookupKind.ADDRESS_SERVER, server.url)
        assert (state.healthy, state.failures) == (False, FAILURES_UNTIL_UNHEALTHY + 1)
        assert server.url in state.problem
        assert (poller.logged("lookup_failed"), poller.logged("lookup_unhealthy")) == (1, 1)
        server.mode, server.members = ResponseMode.GOOD, (OWN,)
        wait_for("a good answer in time", lambda: poller.poll() or poller.reported, bool, START_REAL_S)
        assert poller.reported == [MemberList((OWN,))]
        assert poller.lookup_poller.state().healthy


@pytest.mark.requirement("R16")
def test_address_server_is_tried_five_times_at_startup() -> None:
    with address_server() as server:
        server.mode = ResponseMode.FAILING
        with pytest.raises(LookupFailed) as refused:
            fetch_initial_members(create_lookup(config(members=(), address_server=server.url)))
        assert all(name in str(refused.value) for name in (server.url, "200", "500"))
        assert server.request_count == 5


# The lookup inside a runtime and inside a node process.


@pytest.mark.requirement("R16")
def test_poller_survives_an_exception_in_the_core(tmp_path: Path) -> None:
    file = tmp_path / "cluster.conf"
    file.write_text(OWN)

    def script(event: Any) -> list[Any]:
        if isinstance(event, MembersChanged) and OTHER in event.addresses:
            raise RuntimeError("a fault")
        return []

    core = ScriptedCore(script)
    settings = config(members=(OWN,), members_file=str(file), time_scale=0.02)

    def changes() -> list[tuple[str, ...]]:
        return [event.addresses for event, _ in core.events if isinstance(event, MembersChanged)]

    with running(core, settings) as runtime:
        runtime.on_members_changed = lambda members: runtime.change_members(members.addresses)
        file.write_text(f"{OWN}\n{OTHER}\n")
        wait_for("the fault", changes, lambda seen: len(seen) == 1, START_REAL_S)
        file.write_text(f"{OWN}\n127.0.0.1:10\n")
        wait_for("the next list", changes, lambda seen: len(seen) == 2, START_REAL_S)
        assert "event=core_fault while=MembersChanged" in log_text(runtime)
        assert runtime.lookup_poller.state().kind is LookupKind.FILE


@pytest.mark.requirement("R16")
def test_node_follows_its_address_server_and_exits_during_a_hung_poll(
    tmp_path: Path, closed_address: str
) -> None:
    """The hung poll would last a minute."""
    with address_server() as server:
        server.members = (closed_address,)
        flags = (
            *STANDALONE_FLAGS,
            "--set",
            "timings.lookup_server_timeout_s=1200",
            "--address-server",
            server.url,
        )
        with node_process(tmp_path, *flags) as node:
            own = node.ready["address"]
            wait_for("a warning", node.log_text, lambda text: "event=not_listed" in text, START_REAL_S)
            server.members = (own, closed_address)
            listed = sorted([own, closed_address])
            node.await_state("the new list", lambda s: [m["address"] for m in s["members"]] == listed)
            request_count = server.request_count
            server.mode = ResponseMode.SLOW
            wait_for(
                "a poll that hangs", lambda: server.request_count, lambda n: n > request_count, START_REAL_S
            )
            assert node.terminate() == 0


@pytest.mark.parametrize("target", ["/serverlist", "/serverlist?zone=a"])
def test_address_server_gets_the_path_and_query_of_its_url(target: str) -> None:
    def echo_target(connection: socket.socket) -> None:
        connection.sendall(whole(read_request(connection).split()[1]))

    with peer(echo_target) as address:
        assert create_lookup(config(members=(), address_server=f"http://{address}{target}")).fetch() == target
