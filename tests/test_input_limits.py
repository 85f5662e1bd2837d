"""Member lists, settings, schedules and results that exceed a limit are refused in one line."""

import gzip
from pathlib import Path

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.nodecore import settings
from cutheal.nodecore.runtime.cluster_conf import LookupFailed
from cutheal.nodecore.runtime.member_lookup import LookupKind, MembersFile

CONTENTS = {"arrays": b"[" * 100_000, "long number": b"9" * 5000}


@pytest.fixture(params=[*CONTENTS, "compressed", "huge"])
def oversized(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """Return the path of a file that exceeds a limit. It is TOML for a test of the config, or else JSON."""
    path = tmp_path / ("input.gz" if request.param == "compressed" else "input")
    start = b"a = " if "config" in request.function.__name__ else b'{"a": '
    with path.open("wb") as file:
        if request.param == "huge":
            file.truncate(2**40)  # sparse
        elif request.param == "compressed":
            file.write(gzip.compress(b" " * 2**20) * 300)
        else:
            file.write(start + CONTENTS[request.param])
    return str(path)


@pytest.mark.parametrize("command", ["compare FILE FILE", "bench cut --compare FILE"])
def test_results_past_a_limit_are_refused(
    oversized: str, command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert (
        cli.main([oversized if word == "FILE" else word for word in command.split()]) == ExitCode.USAGE_ERROR
    )
    [line] = capsys.readouterr().err.splitlines()
    assert oversized in line
    assert "the limit of" in line


def test_a_nodecore_config_past_a_limit_is_refused(oversized: str) -> None:
    with pytest.raises(settings.SettingsError, match="the limit of"):
        settings._read_file(oversized)


def test_a_members_file_past_the_size_limit_is_refused(tmp_path: Path) -> None:
    with (tmp_path / "members").open("wb") as file:
        file.truncate(2**40)
    members = MembersFile(LookupKind.FILE, (), str(tmp_path / "members"))
    with pytest.raises(LookupFailed, match="4 MiB"):
        members.fetch()


def test_a_schedule_past_a_limit_is_refused(oversized: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["replay", oversized]) == ExitCode.USAGE_ERROR
    [line] = capsys.readouterr().err.splitlines()
    assert "the limit of" in line
