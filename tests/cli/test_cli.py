"""The `cutheal` dispatcher: its help, version, exit codes and error messages."""

import errno
import subprocess
import sys
import tempfile
from collections.abc import Callable
from importlib import metadata

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands import demo
from cutheal.harness.cli.commands.output import EXIT_CODE_MEANINGS, ExitCode, exit_code_table
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.machine.processes import LauncherDied, LaunchRefused
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.network.proxies.backends import NoLinkServer
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied, Matrix
from cutheal.harness.programs.protocol import BadSpec
from tests.pages import page


@pytest.mark.usefixtures("warm_launchers")
@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["demo", "--time-scale", "0.001"], "scheduling noise"),
        (["up", "--time-scale=nan"], "got nan"),
        (["up", "--speed=10"], "netns=True"),
        (["bench", "boot", "--time-scale=inf"], "got inf"),
        (["up", f"--agents={'9' * 5000}"], "--agents"),
        (["up", "--program", "tests.programs.no:SHOP"], "--program: there is no module 'tests.programs.no'"),
        (
            ["up", "--agents", "1", "--program", "tests.programs.test_counter:COUNTER"],
            "--agents 1: make_app is not a service registry",
        ),
        (["up", "--cp", "--program", "tests.programs.test_counter:COUNTER"], "--cp: make_app has no CP"),
        (
            ["up", "--program", "tests.programs.test_redis:REDIS"],
            "'{config[appendonly]}' cannot be filled in",
        ),
        (["bench", "cut", "--pairs", "0"], "argument --pairs: 0: at least 1"),
        (["completion", "dos"], "invalid choice: 'dos' (choose from 'bash', 'zsh', 'tcsh')"),
        ([], "required: COMMAND"),
    ],
)
def test_an_invalid_command_line_exits_64_with_a_clear_message(
    argv: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as end:
        sys.exit(cli.main(argv))
    assert end.value.code == 64
    assert message in capsys.readouterr().err


def test_the_help_has_a_row_for_every_code(capsys: pytest.CaptureFixture[str]) -> None:
    assert set(EXIT_CODE_MEANINGS) == set(ExitCode)
    with pytest.raises(SystemExit) as end:
        cli.main(["--help"])
    assert end.value.code == 0
    printed = capsys.readouterr().out
    assert exit_code_table() in printed
    for code, (meaning, *special_cases) in EXIT_CODE_MEANINGS.items():
        assert f"  {code:<3}  {meaning}" in printed.splitlines()
        assert all(case in printed for case in special_cases)
    assert max(map(len, exit_code_table().splitlines())) <= 80


def test_the_manual_lists_every_exit_code() -> None:
    rows = page("reference/cli.md").splitlines()
    cells = [row.split("|")[1].strip() for row in rows if row.startswith("| ")]
    assert [int(cell) for cell in cells if cell.isdigit()] == list(EXIT_CODE_MEANINGS)


def command_that_raises(error: BaseException) -> Callable[[object], int]:
    """Return a command function that raises this error."""

    def run(_: object) -> int:
        raise error

    return run


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (
            FaultNotApplied("cut", ["peer-s1-s3: not cut"], Matrix(()), Matrix(())),
            ExitCode.FAULT_NOT_APPLIED,
        ),
        (NoLinkServer("no link server"), ExitCode.NO_PROXY_BACKEND),
        (LinkServerDied("link server did not answer"), ExitCode.DIED),
        (LauncherDied("launcher was killed", ("s1",)), ExitCode.DIED),
        (LaunchRefused("cannot start s1"), ExitCode.DIED),
        (ConditionNotMet("not ready in time"), ExitCode.DIED),
        (WaitTimeout("the link server to answer", 10.0, "nothing"), ExitCode.DIED),
        (BadSpec("nodes=0"), ExitCode.USAGE_ERROR),
        (KeyboardInterrupt(), ExitCode.INTERRUPTED),
    ],
)
def test_an_error_ends_the_command_with_its_code_and_one_line(
    error: BaseException, code: ExitCode, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(demo, "run", command_that_raises(error))
    assert cli.main(["demo"]) == code
    printed = capsys.readouterr().err
    assert printed == (f"cutheal: {error}\n" if str(error) else "")


def test_a_full_disk_prints_one_line_that_recommends_doctor(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """When the disk is full, `tempfile` finds no usable temporary directory."""

    def no_directory() -> str:
        raise FileNotFoundError(errno.ENOENT, "No usable temporary directory found in ['/tmp']")

    monkeypatch.setattr(tempfile, "gettempdir", no_directory)
    assert cli.main(["demo"]) == ExitCode.DIED
    assert capsys.readouterr().err == (
        "cutheal: [Errno 28] No usable temporary directory found in ['/tmp']; "
        "set $TMPDIR to a writable directory; run `cutheal doctor` for advice\n"
    )


def test_the_version_is_that_of_the_distribution(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as end:
        cli.main(["--version"])
    assert end.value.code == ExitCode.OK
    assert capsys.readouterr().out == f"cutheal {metadata.version('cutheal')}\n"


def test_a_command_without_a_cluster_skips_the_heavy_imports() -> None:
    """These imports would add half a second to every command."""
    program = "import sys; from cutheal.harness import cli; cli.main(sys.argv[1:]); print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", program, "toxiproxy", "which"], capture_output=True, text=True, check=True
    )
    imported = done.stdout.split()
    assert "cutheal.harness.cli.commands.toxiproxy" in imported
    assert {
        "cutheal.harness.cluster.session",
        "cutheal.harness.cli.commands.bench",
        "requests",
        "psutil",
        "rich",
    }.isdisjoint(imported)
