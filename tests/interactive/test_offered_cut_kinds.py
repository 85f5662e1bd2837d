"""The prompt and the web UI offer only cuts that work, and every front end passes `port=` on."""

import re

import pytest

from cutheal.harness.faults.catalog import CutOneWay, Isolate, PartitionNodes
from cutheal.harness.interactive.command_json import parse_json_command
from cutheal.harness.interactive.prompt_syntax import help_text, parse_line
from cutheal.harness.report.page import live_page


@pytest.mark.parametrize("netns", [False, True])
def test_only_kinds_that_work_are_offered(netns: bool) -> None:
    on_page = set(re.findall(r'<option value="(\w+)">', live_page(netns=netns).decode()))
    in_help = set(re.findall(r"\w+", help_text(["s1"], netns=netns)))
    for offered in (on_page, in_help):
        assert "blackhole" in offered
        assert [kind in offered for kind in ("drop", "half_open", "loss")] == [netns] * 3
        assert ("slow_close" in offered) is not netns
    assert ("port=" in help_text(["s1"], netns=netns)) is netns


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("partition a | b drop port=80", PartitionNodes(sides=(("a",), ("b",)), cut="drop", port=80)),
        ("isolate a port=80", Isolate(node="a", port=80)),
        ("cut a b slow(200, 50)", CutOneWay(source="a", target="b", cut="slow(200, 50)")),
    ],
)
def test_the_prompt_takes_a_port_only_by_name(line: str, command: object) -> None:
    assert parse_line(line) == command


@pytest.mark.parametrize("tag", ['"command": "cut"', '"fault": "one-way"'])
def test_the_control_api_passes_the_port_to_the_cluster(tag: str) -> None:
    command = parse_json_command(f'{{{tag}, "source": "a", "target": "b", "port": 80}}')
    assert command.call.text() == "cluster.cut('a', 'b', port=80)"
