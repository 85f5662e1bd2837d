"""The prompt of `cutheal up` parses typed commands, and works on a real terminal."""

import os
import re
import signal
import subprocess
from collections.abc import Iterator
from importlib.util import find_spec

import pytest

from cutheal.harness.faults.catalog import Isolate, LosePower, PartitionNodes, SetClock
from cutheal.harness.faults.commands import Heal, Restart
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.interactive.command_json import CONSOLE_COMMANDS, MalformedCommand
from cutheal.harness.interactive.node_requests import AskNode
from cutheal.harness.interactive.prompt_syntax import command_help, parse_line
from tests.interactive.conftest import TIMEOUT_REAL_S, UP_COMMAND
from tests.interactive.terminal import Terminal, prompt_on_terminal

SIDES = (("web",), ("db", "worker"))


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("partition web | db worker", PartitionNodes(sides=SIDES)),
        ("partition {web} | {db, worker} slow(200,50)", PartitionNodes(sides=SIDES, cut="slow(200,50)")),
        ("isolate web hold", Isolate(node="web", cut="hold")),
        ("isolate web cut=hold", Isolate(node="web", cut="hold")),
        ("restart web wipe=true", Restart(node="web", wipe=True)),
        ("clock web -1h x0.5", SetClock(node="web", wrong="-1h x0.5")),
        ("lose_power seed=7", LosePower(seed=7)),
        ("heal 2", Heal(fault=2)),
        ('{"command": "heal", "fault": 2}', Heal(fault=2)),
        ("ask web /orders?n=2", AskNode(node="web", path="/orders?n=2")),
        ('ask web post /a {"b": "tea"}', AskNode(node="web", method="POST", path="/a", json={"b": "tea"})),
        ("ask web PUT /orders/1 a tea", AskNode(node="web", method="PUT", path="/orders/1", body="a tea")),
        ('ask db psql -c "select 1"', AskNode(node="db", argv=("psql", "-c", "select 1"))),
    ],
)  # fmt: skip
def test_a_typed_line_is_parsed_into_its_command(line: str, command: ClusterCommand) -> None:
    assert parse_line(line) == command


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("partitoin web | db", "`partition`"),
        ("kill", "kill NODE"),
        ("ask web", "ask NODE METHOD /PATH"),
        ("disk web broken", "disk NODE full|slow|fsync"),
        ('{"command": "kill"}', "node"),
    ],
)
def test_a_malformed_line_gets_a_hint(line: str, hint: str) -> None:
    with pytest.raises(MalformedCommand, match=re.escape(hint)):
        parse_line(line)


@pytest.mark.parametrize("name", CONSOLE_COMMANDS)
def test_help_for_a_command_has_examples_that_parse(name: str) -> None:
    examples = command_help(name, netns=False).partition("for example:\n")[2].splitlines()
    assert {parse_line(example.strip()).name for example in examples} == {name}


@pytest.fixture
def terminal() -> Iterator[Terminal]:
    with prompt_on_terminal() as terminal:
        yield terminal


@pytest.mark.skipif(not find_spec("prompt_toolkit"), reason="no prompt_toolkit")
def test_a_session_at_the_prompt_partitions_and_heals_a_cluster(terminal: Terminal) -> None:
    """Tab completes a word, a crash is reported, Ctrl-C discards a line, and Ctrl-D exits."""
    pid = int(terminal.wait_for(r"(?<=pid )\d+"))
    terminal.wait_for(r"Ctrl-D.*\s+>")
    terminal.type("part\t")
    terminal.wait_for("ition")
    terminal.type(" s1 | s2 s3\r")
    terminal.wait_for(r"injected: partition \{s1\} \| \{s2, s3\}")
    terminal.type("ask s1 echo {port}\r")
    terminal.wait_for(r"0 in \S+ s\s+\d+")
    terminal.type("help cut\r")
    terminal.wait_for("cut SOURCE TARGET")
    terminal.type("ask all echo hello\r")
    terminal.wait_for(r"s1: 0 hello\s+s2: 0 hello\s+s3: 0 hello")
    terminal.type("heal\r")
    terminal.wait_for("no faults are active")
    os.kill(pid, signal.SIGKILL)
    terminal.wait_for("s1 .* was killed by SIGKILL")
    terminal.type("kill s2\x03")
    terminal.type("status\r")
    terminal.wait_for(r"s2 +running")


def test_until_eof_exits_when_stdin_is_closed() -> None:
    with subprocess.Popen(
        [*UP_COMMAND, "--json", "--until-eof"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as up:
        assert up.stdin
        assert up.stdout
        up.stdin.write("kill s1\n")  # There is no prompt, so this is ignored.
        assert "control" in up.stdout.readline()
        up.stdin.close()
        assert up.wait(TIMEOUT_REAL_S) == 0
