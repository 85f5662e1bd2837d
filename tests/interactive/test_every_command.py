"""Every command works at the prompt and in the control API, and is saved in a test that passes."""

import os
import re
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest

from cutheal.harness.interactive.command_json import CONSOLE_COMMANDS
from cutheal.harness.interactive.prompt_syntax import help_text, parse_line
from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.interactive.conftest import SAVE_TIMEOUT_REAL_S, running_cluster
from tests.interactive.terminal import prompt_on_terminal

pytestmark = pytest.mark.takes_long

needs_fuse = pytest.mark.skipif(
    not os.access("/dev/fuse", os.R_OK | os.W_OK), reason="this user cannot use FUSE"
)


class Step(NamedTuple):
    """A line for the prompt, and patterns for its response and for its code in the saved test."""

    line: str
    response: str
    code: str | None = None


class Session(NamedTuple):
    """The arguments of `cutheal up`, and what to enter."""

    arguments: list[str]
    steps: list[Step]


SAVE = Step("save test_found.py", r"test_found\.py: passed 2 of 2 runs")
PERSISTENT_WRITE = "POST /nacos/v1/ns/instance?serviceName=db&ip=127.0.0.1&port=1&ephemeral=false"

NETWORK_AND_PROCESSES = Session(
    [],
    [
        Step("partition s1 | s2 s3", "injected: partition", r'cluster.partition\(\["s1"\], \["s2", "s3"\]\)'),
        Step("isolate s3 refuse", "injected: isolate s3", r'cluster.isolate\("s3", cut="refuse"\)'),
        Step("heal 1", "still active: isolate s3", r"cut_1.heal\(\)"),
        Step("heal", "no faults are active", r"cut_2.heal\(\)"),
        Step("cut s1 s2", "injected: cut s1 -> s2", r'with cluster.cut\("s1", "s2"\)'),
        Step("heal", "no faults are active"),
        Step("pause s1", "s1 is paused", r'cluster\["s1"\].pause\(\)'),
        Step("resume s1", "s1 is running", r'cluster\["s1"\].resume\(\)'),
        Step("kill s1", "s1 is killed", r'cluster\["s1"\].kill\(\)'),
        Step("restart s1", "s1 is running", r'cluster\["s1"\].restart\(\)'),
        Step("terminate s2", "s2 is terminated.*status 0", r'cluster\["s2"\].terminate\(\)'),
        Step("ask s2 /", "no response: ConnectionError", r"raises\(requests.exceptions.ConnectionError\)"),
        Step("restart s2 wipe=true", "s2 is running", r'cluster\["s2"\].restart\(wipe=True\)'),
        Step("add_node", "s4 has joined", r"cluster.add_node\(\)"),
        Step("remove_node s3", "s3 is removed", r'cluster.remove_node\("s3"\)'),
        Step("logs s4 100", "node=s4 event=loaded"),
        SAVE,
    ],
)
FAILOVERS = Session(
    ["--cp"],
    [
        Step("leader", r"s\d is the leader"),
        Step("fail_over by=partition", r"s\d has taken over", r'cluster.fail_over\(by="partition"\)'),
        Step("heal 1", "no faults are active", r"with cluster.faults\[-1\]"),
        Step("terminate leader", r"s\d is terminated", r"leader\w*.terminate\(\)"),
        Step("restart leader", r"s\d is running", r"leader\w*.restart\(\)"),
        SAVE,
    ],
)
MACHINES = Session(
    ["--cp", "--disk", "--nodes", "1"],
    [
        Step("clock leader +30s", "injected: the clock of s1", r'.clock\("\+30s"\)'),
        Step("disk s1 slow 5", "injected: the disk of s1", r".disk.slow\(5.0\)"),
        Step(f"ask leader {PERSISTENT_WRITE}", r"200\b[^>]*ok", r"requests.post\("),
        Step("heal", "no faults are active"),
        Step("lose_power s1 seed=7", "lost", r".lose_power\(seed=7\)"),
        Step("restart s1", "s1 is running", r".restart\(\)"),
        Step("lose_power", "s1: .*lost", r"cluster.lose_power\(\)"),
        SAVE,
    ],
)
SESSIONS = [
    pytest.param(NETWORK_AND_PROCESSES, id="network and processes"),
    pytest.param(FAILOVERS, id="failovers"),
    pytest.param(MACHINES, id="machines", marks=needs_fuse),
]
PROMPT_ONLY = [Step("status", r"s1 +running"), Step("help", "Stop the cluster and exit")]


@pytest.fixture(autouse=True)
def quick_pytest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTEST_ADDOPTS", DISABLED_PLUGINS)


def assert_has_steps_in_order(saved: Path, session: Session) -> None:
    source = saved.read_text()
    assert re.search(".*".join(step.code for step in session.steps if step.code), source, re.DOTALL), source


def test_the_sessions_have_every_command() -> None:
    """A new command needs a step here, with its code unless it changes nothing."""
    steps = [step for session in SESSIONS for step in session.values[0].steps]
    assert {parse_line(step.line).name for step in steps} == set(CONSOLE_COMMANDS)
    with_code = {parse_line(step.line).name for step in steps if step.code}
    assert set(CONSOLE_COMMANDS) - with_code == {"leader", "logs", "save"}
    table = help_text(["s1"], netns=False).partition("\nCtrl-D")[0]
    in_help = {row.split()[0] for row in table.splitlines()}
    assert in_help - set(CONSOLE_COMMANDS) == {step.line for step in PROMPT_ONLY}


@pytest.mark.slow
@pytest.mark.parametrize("session", SESSIONS)
def test_the_control_api_runs_and_saves_each_command(session: Session, tmp_path: Path) -> None:
    with running_cluster(session.arguments, tmp_path) as client:
        for step in session.steps:
            response = client.execute(**msgspec.to_builtins(parse_line(step.line)))
            assert re.search(step.response, response["said"]), (step.line, response["said"])
    assert_has_steps_in_order(tmp_path / "test_found.py", session)


@pytest.mark.slow
@pytest.mark.skipif(not find_spec("prompt_toolkit"), reason="no prompt_toolkit")
@pytest.mark.parametrize("session", SESSIONS)
def test_the_prompt_runs_and_saves_each_command(session: Session, tmp_path: Path) -> None:
    with prompt_on_terminal(session.arguments, tmp_path) as terminal:
        terminal.wait_for(r"Ctrl-D.*\s+>")
        for step in [*PROMPT_ONLY, *session.steps]:
            terminal.type(f"{step.line}\r")
            if step is SAVE:
                terminal.wait_for("step 2 of 3")
                assert re.match(
                    step.response, terminal.wait_for(r"test_found\.py: passed.*\n", SAVE_TIMEOUT_REAL_S)
                )
            else:
                terminal.wait_for(step.response)
    assert_has_steps_in_order(tmp_path / "test_found.py", session)


@pytest.mark.slow
def test_a_saved_test_restarts_the_node_that_its_own_failover_has_killed(tmp_path: Path) -> None:
    """The name of that node differs from run to run."""
    with running_cluster(["--cp"], tmp_path) as client:
        client.execute(command="fail_over")
        [killed] = [node["name"] for node in client.state()["nodes"] if node["condition"] == "killed"]
        client.execute(command="restart", node=killed)
        saved = client.execute(command="save", file="test_found.py")
    source = (tmp_path / "test_found.py").read_text()
    assert saved["green"] == 2, saved["said"]
    assert re.search(r"leader = .*cluster.fail_over\(\).* leader.restart\(\)", source, re.DOTALL), source
