"""The files that a command creates: scripts, modes, and those in which a server keeps its state."""

import stat
import sys

import pytest

from cutheal import Command, ExternalProgram, File, ProgramError

SERVE = [sys.executable, "-m", "http.server", "--bind", "{host}", "{port}"]
SCRIPT = f"#!/bin/sh\nexec {' '.join(SERVE)}\n"


@pytest.fixture
def start(cluster_factory):
    def start_command(argv, files, **keywords):
        program = ExternalProgram(Command(argv, files=files, netns=True), boot_real_s=120)
        return cluster_factory(program=program, nodes=1, **keywords)["s1"]

    return start_command


@pytest.mark.parametrize(
    ("command", "keywords"),
    [("./bin/run", {}), ("{data_dir}/bin/run", {"speed": 2}), ("bin/run", {"disk": True})],
)
def test_a_script_among_the_files_can_be_the_command(start, command, keywords):
    node = start([command], {"bin/run": SCRIPT}, **keywords)
    node.restart()
    assert node.api.get("/").ok


@pytest.mark.parametrize("script", ["exec sleep 600", File(SCRIPT, mode=0o600)])
def test_a_file_that_cannot_be_executed_is_refused_as_the_command(start, script):
    with pytest.raises(ProgramError, match="files: run"):
        start(["./run"], {"run": script})


def test_a_file_has_its_mode_after_every_start(start):
    node = start(SERVE, {"cookie": File("{name}", mode=0o400)})
    node.restart()
    cookie = node.data_dir / "cookie"
    assert (cookie.read_text(), stat.S_IMODE(cookie.stat().st_mode)) == ("s1", 0o400)


def test_a_file_that_is_not_overwritten_keeps_the_servers_changes_until_a_wipe(start):
    node = start(SERVE, {"kept": File("new", overwrite=False), "plain": "new"})
    for name in ("kept", "plain"):
        (node.data_dir / name).write_text("changed")
    node.restart()
    assert [node.api.get(path).text for path in ("/kept", "/plain")] == ["changed", "new"]
    node.restart(wipe=True)
    assert node.api.get("/kept").text == "new"


@pytest.mark.parametrize("mode", [600, "0600", -1])
def test_an_invalid_mode_is_refused(mode):
    with pytest.raises(ProgramError, match="0o600"):
        File("secret", mode=mode)


def test_a_shell_variable_in_braces_gets_a_hint():
    with pytest.raises(ProgramError, match=r"\$\{\{PWD\}\}"):
        Command(["sh", "-c", "cd ${PWD}"])
