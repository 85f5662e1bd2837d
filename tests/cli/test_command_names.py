"""The list of commands in the help."""

import pytest

from cutheal.harness import cli


def help_of(capsys: pytest.CaptureFixture[str], *words: str) -> str:
    with pytest.raises(SystemExit) as end:
        cli.main([*words, "--help"])
    assert end.value.code == 0
    return capsys.readouterr().out


def test_development_commands_are_listed_apart(capsys: pytest.CaptureFixture[str]) -> None:
    groups = help_of(capsys).split("\n\n")
    first_words = [{line.split()[0] for line in group.splitlines()} for group in groups]
    [for_users] = [words for words in first_words if "explore" in words]
    [for_development] = [words for words in first_words if "bench" in words]
    assert "sensitivity" in for_development
    assert not for_users & {"bench", "sensitivity"}
