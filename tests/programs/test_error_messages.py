"""The errors for calls that a program does not support, and for programs that fail to start."""

import re
import shlex
import sys
from pathlib import Path

import pytest

from cutheal import ApiError
from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.cluster.waiting.waits import ConditionNotMet, NodeDied
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.forms import Command, Function, Wsgi
from cutheal.harness.programs.protocol import Capability, ProgramError, Unsupported
from cutheal.harness.programs.readiness import HttpOk, LogLine, TcpOpen
from tests.programs import wrong
from tests.programs.never_ready import match_timeout

MUTE = ExternalProgram(
    Wsgi(wrong.makes_silence),
    name="mute",
    lacks=[Capability.DIAL_MAP, Capability.PAUSE, Capability.KILL, Capability.RESTART],
)


def match_startup_timeout(cluster_factory, look, nodes=1, **description):
    def start(boot_real_s):
        cluster_factory(program=ExternalProgram(**description, boot_real_s=boot_real_s), nodes=nodes)

    return match_timeout(start, look)


@pytest.fixture
def mute(cluster_factory):
    return cluster_factory(program=MUTE, nodes=2, time_scale=0.05)


@pytest.mark.parametrize(
    ("call", "lacking"),
    [
        (lambda c: c.wait_converged(within_s=1), Capability.CONVERGENCE),
        (lambda c: c.wait_members(within_s=1), Capability.MEMBERS),
        (lambda c: c.partition(["s1"], ["s2"]), Capability.DIAL_MAP),
        (lambda c: c.isolate("s1"), Capability.DIAL_MAP),
        (lambda c: c.cut("s1", "s2"), Capability.DIAL_MAP),
        (lambda c: c.agent("C1", ["shop"]), Capability.SERVICES),
        (lambda c: c.service_owned_by(c.nodes[0]), Capability.SERVICES),
        (lambda c: c.add_node(), Capability.GROWTH),
        (lambda c: c.nodes[0].kill(), Capability.KILL),
        (lambda c: c.nodes[0].pause(), Capability.PAUSE),
        (lambda c: c.nodes[0].restart(), Capability.RESTART),
    ],
)
@pytest.mark.takes_long
def test_an_unsupported_call_names_the_missing_capability(mute, call, lacking):
    with pytest.raises(Unsupported) as problem:
        call(mute)
    assert problem.value.capability is lacking
    assert "\n" not in str(problem.value)


def test_an_unsupported_call_leaves_the_cluster_intact(mute):
    with pytest.raises(Unsupported):
        mute.isolate("s1")
    assert mute.links.describe_cut_links() == ()
    assert [node.api.get("/").json() for node in mute.nodes] == [{}, {}]


@pytest.mark.parametrize(
    ("runs", "lines"),
    [
        (Wsgi(wrong.fails_at_once), ["opening the shop of s", ", in fails_at_once", "no configuration file"]),
        (Function(wrong.fails_at_once), ["opening the shop of s", ", in fails_at_once", "no configuration"]),
        (Wsgi(wrong.makes_nothing), ["makes_nothing", "None"]),
        (Wsgi(wrong.makes_an_asynchronous_shop), ["makes_an_asynchronous_shop", "WSGI"]),
        (Function(wrong.wants_two), ["wants_two", "one argument"]),
        (Wsgi(wrong.gives_up), ["exited with status 1", "please set SHOP_DB"]),
        (Function(wrong.is_done), ["exited with status 0", "done already"]),
        (Wsgi("tests.programs.wrong:shop"), ["tests.programs.wrong", "fails_at"]),
        (Wsgi("tests.nowhere:shop"), ["tests.nowhere"]),
        (Command(["sh", "-c", "echo no such shop >&2; exit 3"]), ["exited with status 3", "no such shop"]),
        (Command(["cat", "conf/shop.ini"]), ["conf/shop.ini", "absolute paths", "cwd="]),
    ],
)
def test_a_crash_at_startup_shows_the_last_log_lines_without_our_frames(cluster_factory, runs, lines):
    with pytest.raises(NodeDied) as died:
        cluster_factory(program=ExternalProgram(runs), nodes=1)
    text = str(died.value)
    assert [line for line in lines if line not in text] == []
    assert "harness/" not in text


def test_cwd_sets_the_working_directory(cluster_factory, tmp_path):
    """Generated files are still in the node's data directory."""
    (tmp_path / "shop.txt").write_text("open\n")
    command = ["sh", "-c", "cat shop.txt {data_dir}/name; exec sleep 100"]
    program = ExternalProgram(Command(command, cwd=tmp_path, files={"name": "{name}\n"}), ready=LogLine("s1"))
    (s1,) = cluster_factory(program=program, nodes=1).nodes
    assert s1.has_logged("^open$")


def test_a_script_with_crlf_line_endings_is_explained(cluster_factory, tmp_path):
    """The kernel reports only that a file is missing."""
    script = tmp_path / "run.sh"
    script.write_bytes(b"#!/bin/sh\r\nexec sleep 100\r\n")
    program = Command([str(script)])
    with pytest.raises(ProgramError, match=r"chmod \+x"):
        cluster_factory(program=ExternalProgram(program), nodes=1)
    script.chmod(0o755)
    with pytest.raises(NodeDied, match=r"/bin/sh\\r"):
        cluster_factory(program=ExternalProgram(program), nodes=1)


@pytest.mark.parametrize(
    ("runs", "ready"),
    [
        (Function(wrong.never_listens), TcpOpen()),
        (Wsgi(wrong.makes_silence), LogLine("open")),
        (Function(wrong.never_listens), HttpOk("/up")),
    ],
)
def test_a_startup_timeout_names_the_readiness_condition(cluster_factory, runs, ready):
    with pytest.raises(ConditionNotMet, match=re.escape(ready.when)):
        cluster_factory(program=ExternalProgram(runs, boot_real_s=0.5, ready=ready), nodes=1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("runs", "ready", "advice"),
    [
        (Wsgi(wrong.never_listens), TcpOpen(), ["factory"]),
        (Function(wrong.never_listens), TcpOpen(), ["ready=LogLine"]),
        (Command(["sleep", "600"]), TcpOpen(), ["ready=LogLine"]),
        (Command(["sh", "-c", "exec sleep 600", "{port}"]), TcpOpen(), []),
        (Command(["sleep", "600"]), LogLine("open"), ["stdbuf"]),
        (Function(wrong.never_listens), LogLine("open"), []),
    ],
)
def test_the_advice_on_a_slow_start_fits_the_node_and_appears_once(cluster_factory, runs, ready, advice):
    with pytest.raises(ConditionNotMet) as late:
        cluster_factory(program=ExternalProgram(runs, boot_real_s=0.1, ready=ready), nodes=2)
    assert re.findall("factory|ready=LogLine|stdbuf|boot_real_s=", str(late.value)) == [
        *advice,
        "boot_real_s=",
    ]


@pytest.mark.cluster(program=ExternalProgram(Wsgi(wrong.makes_silence)), nodes=1)
def test_a_wait_with_its_own_deadline_does_not_advise_a_longer_start(cluster):
    cluster["s1"].pause()
    with pytest.raises(ConditionNotMet) as late:
        cluster.wait_ready(within_s=0)
    assert "boot_real_s=" not in str(late.value)


@pytest.mark.parametrize(("status", "is_blamed"), [(404, True), (500, True), (408, False), (503, False)])
def test_only_a_rejection_blames_the_path_of_the_data(cluster_factory, status, is_blamed):
    def data(_api):
        raise ApiError(status, "no data", "GET /data")

    def start(boot_real_s):
        program = ExternalProgram(Wsgi(wrong.makes_silence), data=data, boot_real_s=boot_real_s)
        cluster_factory(program=program, nodes=1)

    error = match_timeout(start, lambda error: "no data" in error and error)
    assert ("boot_real_s=" not in error) is is_blamed


ADDRESSES_6 = Path("/proc/net/if_inet6")
HAS_IPV6 = ADDRESSES_6.exists() and "0" * 31 + "1" in ADDRESSES_6.read_text()

LISTENS_SOMEWHERE = """
import signal, socket
with socket.create_server(("{ip}", {port})) as server:
    print("took", server.getsockname()[1], flush=True)
    signal.pause()
"""


@pytest.mark.parametrize(("netns", "port"), [(False, 0), (True, 8123)])
def test_a_startup_timeout_names_the_port_that_the_server_uses_instead(cluster_factory, netns, port):
    """The server may have a fixed port in its configuration."""
    command = [sys.executable, "-IS", "-c", LISTENS_SOMEWHERE.format(ip="127.0.0.1", port=port)]
    listens_there = re.compile(r"s1 listens on .*?(\d+), but not.*took \1\b", re.DOTALL)
    assert match_startup_timeout(cluster_factory, listens_there.search, runs=Command(command, netns=netns))


def test_a_server_that_is_given_its_port_is_not_told_to_use_it(cluster_factory):
    """It may open another port long before its own."""
    command = [sys.executable, "-IS", "-c", LISTENS_SOMEWHERE.format(ip="127.0.0.1", port=0), "{port}"]
    only_waits = re.compile(r"s1 listens on \S+ but not yet on [\d.:]+$", re.MULTILINE)
    assert match_startup_timeout(cluster_factory, only_waits.search, runs=Command(command))


@pytest.mark.skipif(not HAS_IPV6, reason="::1 is no address of this machine")
def test_a_startup_timeout_points_out_an_ipv6_listener(cluster_factory):
    """Node.js resolves localhost to ::1."""
    command = [sys.executable, "-m", "http.server", "--bind", "::1", "{port}"]
    assert match_startup_timeout(
        cluster_factory, re.compile("s1 listens on ::1:").search, runs=Command(command)
    )


def test_a_server_that_listens_on_loopback_only_is_pointed_out(cluster_factory):
    command = [sys.executable, "-IS", "-c", LISTENS_SOMEWHERE.format(ip="127.0.0.1", port=8000)]
    cluster = cluster_factory(program=ExternalProgram(Command(command, netns=True, port=8000)), nodes=1)
    assert "0.0.0.0" in cluster.describe().summary()


def test_a_wrong_readiness_path_is_reported_with_the_response(cluster_factory):
    program = {"runs": Wsgi(wrong.knows_no_page), "ready": HttpOk("/helth")}
    assert match_startup_timeout(
        cluster_factory, re.compile(r"404 no such page \(GET .*/helth").search, **program
    )


def test_a_slow_start_reports_its_progress(cluster_factory, monkeypatch):
    """Otherwise a slow database and a misconfigured one would look alike for minutes."""
    messages = []
    monkeypatch.setattr("cutheal.harness.cluster.nodes.startup.FIRST_PROGRESS_REAL_S", 0.1)
    monkeypatch.setattr(ClusterFactory, "_on_progress", lambda _, message: messages.append(message))
    command = Command(["sh", "-c", "echo no such user; exec sleep 100"])
    slow = re.compile(r"s1, after [\d.]+ s: .* accept connections.*no such user")
    assert match_startup_timeout(
        cluster_factory,
        lambda error: "boot_real_s=" in error and any(map(slow.search, messages)),
        runs=command,
    )


def test_a_slow_restart_reports_its_progress(cluster_factory, monkeypatch):
    """A server with a declared port may well open another one first."""
    messages = []
    monkeypatch.setattr("cutheal.harness.cluster.nodes.startup.FIRST_PROGRESS_REAL_S", 0.1)
    monkeypatch.setattr(ClusterFactory, "_on_progress", lambda _, message: messages.append(message))
    elsewhere = shlex.join([sys.executable, "-IS", "-c", LISTENS_SOMEWHERE.format(ip="0.0.0.0", port=4369)])
    server = shlex.join([sys.executable, "-m", "http.server", "8000"])
    script = f"[ ! -e begun ] || exec {elsewhere}; touch begun; exec {server}"
    program = ExternalProgram(Command(["sh", "-c", script], netns=True, port=8000))
    s1 = cluster_factory(program=program, nodes=1, time_scale=0.05).nodes[0]
    for module in ("lifecycle", "startup"):
        monkeypatch.setattr(f"cutheal.harness.cluster.nodes.{module}.boot_timeout_s", lambda *_: 40)
    with pytest.raises(WaitTimeout, match="boot_real_s="):
        s1.restart()
    assert "s1 listens on port 4369, but not yet on 8000" in messages[-1]


def test_a_timeout_in_scaled_seconds_is_explained(mute):
    """Users of their own program expect wall-clock seconds."""
    with pytest.raises(ConditionNotMet, match="2 scaled seconds"):
        mute.wait_until(lambda: 1, 2, within_s=2)


def test_nodes_that_never_converge_are_reported_by_digest(cluster_factory):
    program = {"runs": Wsgi(wrong.makes_silence), "digest": wrong.clock}
    assert match_startup_timeout(cluster_factory, re.compile("digest").search, nodes=2, **program)


@pytest.mark.parametrize(
    ("fields", "messages"),
    [({"data": lambda _api: [17]}, r"\[17\]"), ({"members": lambda _api: "s1"}, "'s1'")],
)
def test_data_or_members_of_the_wrong_type_fail_immediately(cluster_factory, fields, messages):
    with pytest.raises(ProgramError, match=messages):
        cluster_factory(program=ExternalProgram(Wsgi(wrong.makes_silence), **fields), nodes=1)


def test_an_exception_in_a_data_function_propagates(cluster_factory):

    def look(_api):
        raise LookupError("key 17")

    with pytest.raises(LookupError, match="key 17"):
        cluster_factory(program=ExternalProgram(Wsgi(wrong.makes_silence), data=look), nodes=1)


def test_a_command_starts_in_its_data_directory(cluster_factory):
    """Files that it writes there are removed with the cluster."""
    command = ["sh", "-c", "echo {config[word]} > note; echo noted; exec sleep 100"]
    cluster = cluster_factory(
        program=ExternalProgram(Command(command), ready=LogLine("noted")), nodes=1, config={"word": "hello"}
    )
    (node,) = cluster.nodes
    assert (node.data_dir / "note").read_text() == "hello\n"


@pytest.mark.cluster(nodes=1)
def test_first_guesses_on_the_default_cluster_get_their_remedy(cluster):
    with pytest.raises(AttributeError, match="restart"):
        cluster["s1"].start()
    with pytest.raises(ApiError, match=r"mark\.cluster"):
        cluster["s1"].api.put("/keys/color", "red")
