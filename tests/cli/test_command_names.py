"""Old names of commands and options keep working, and the help shows only today's."""

import pytest

from cutheal.harness import cli


def help_of(capsys: pytest.CaptureFixture[str], *words: str) -> str:
    with pytest.raises(SystemExit) as end:
        cli.main([*words, "--help"])
    assert end.value.code == 0
    return capsys.readouterr().out


def test_exact_is_a_hidden_name_of_deterministic(capsys: pytest.CaptureFixture[str]) -> None:
    assert help_of(capsys, "exact", "install") == help_of(capsys, "deterministic", "install")
    assert "exact" not in help_of(capsys).split()


@pytest.mark.parametrize("command", ["replay", "explore"])
def test_the_option_exact_is_a_hidden_name_too(capsys: pytest.CaptureFixture[str], command: str) -> None:
    parse = cli._parser([command]).parse_args
    assert parse([command, "x", "--exact"]).deterministic
    assert parse([command, "x", "--deterministic"]).deterministic
    assert "--exact" not in help_of(capsys, command)


def test_development_commands_are_listed_apart(capsys: pytest.CaptureFixture[str]) -> None:
    groups = help_of(capsys).split("\n\n")
    first_words = [{line.split()[0] for line in group.splitlines()} for group in groups]
    [for_users] = [words for words in first_words if "explore" in words]
    [for_development] = [words for words in first_words if "bench" in words]
    assert "sensitivity" in for_development
    assert not for_users & {"bench", "sensitivity"}
