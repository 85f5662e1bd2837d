"""Member lists, settings, schedules and results that exceed a limit are refused in one line."""

import gzip
from pathlib import Path

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.nodecore import settings
from cutheal.nodecore.runtime.cluster_conf import LookupFailed
from cutheal.nodecore.runtime.member_lookup import LookupKind, MembersFile

CONTENTS = {
    "arrays": b"a = " + b"[" * 100_000,
    "long number": b"a = " + b"9" * 5000,
    "compressed": gzip.compress(b" " * 2**20) * 300,
}


@pytest.fixture(params=[*CONTENTS, "huge"])
def oversized(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    with (tmp_path / "input").open("wb") as file:
        if request.param == "huge":
            file.truncate(2**40)  # sparse
        else:
            file.write(CONTENTS[request.param])
    return str(tmp_path / "input")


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
    schedule = Path(oversized).rename(Path(oversized).with_name("schedule.json"))
    assert cli.main(["replay", str(schedule.parent)]) == ExitCode.USAGE_ERROR
    [line] = capsys.readouterr().err.splitlines()
    assert "the limit of" in line
