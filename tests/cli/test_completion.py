"""`cutheal completion` prints valid scripts, and a real bash completes with them."""

import subprocess

import pytest

from cutheal.harness import cli
from cutheal.harness.cli import SHELLS


def script(shell: str, capsys: pytest.CaptureFixture[str]) -> str:
    """Return the completion script for a shell."""
    assert cli.main(["completion", shell]) == 0
    return capsys.readouterr().out


def bash_completions(printed: str, *argv: str) -> set[str]:
    """Return what a real bash offers for a command line whose last word is incomplete."""
    line = " ".join(argv)
    program = f"""
{printed}
COMP_WORDS=({" ".join(repr(word) for word in argv)}) COMP_CWORD={len(argv) - 1}
COMP_LINE={line!r} COMP_POINT={len(line)}
function=$(complete -p cutheal | sed 's/.*-F \\([^ ]*\\).*/\\1/')
"$function" cutheal {argv[-1]!r} {argv[-2]!r}
printf '%s\\n' "${{COMPREPLY[@]}}"
"""
    done = subprocess.run(["bash", "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return set(done.stdout.split())


def test_bash_completes_commands_options_and_choices(capsys: pytest.CaptureFixture[str]) -> None:
    printed = script("bash", capsys)
    assert {"demo", "up", "toxiproxy", "bench", "doctor", "completion"} <= bash_completions(
        printed, "cutheal", ""
    )
    assert bash_completions(printed, "cutheal", "do") == {"doctor"}
    assert bash_completions(printed, "cutheal", "toxiproxy", "") == {"install", "which"}
    assert bash_completions(printed, "cutheal", "up", "--no") == {"--nodes", "--node-log-level"}
    assert bash_completions(printed, "cutheal", "completion", "") == set(SHELLS)
    assert "toxiproxy" in bash_completions(printed, "cutheal", "demo", "--links", "")


@pytest.mark.parametrize("shell", ["zsh", "tcsh"])
def test_zsh_and_tcsh_get_their_own_scripts(shell: str, capsys: pytest.CaptureFixture[str]) -> None:
    """These shells may not be installed, so only the text of the scripts is checked."""
    printed = script(shell, capsys)
    assert {"zsh": "#compdef cutheal", "tcsh": "complete cutheal"}[shell] in printed
    assert "doctor" in printed
