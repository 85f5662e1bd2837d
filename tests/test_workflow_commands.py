"""The commands print text of the system under test so that GitHub does not execute it."""

import json
from argparse import Namespace

import pytest

from cutheal.harness.cli.commands.output import Progress, print_diagnostic, print_result

LOG = "::stop-commands::token\n \t::error::indented\nprogress\r::add-mask::a\nlater ##[error]older syntax"


def test_no_output_of_a_command_is_a_workflow_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    print_diagnostic(LOG)
    Progress().log(LOG)
    for as_json in (False, True):
        print_result(Namespace(json=as_json), {"log": LOG}, LOG)
    out, err = capsys.readouterr()
    assert [
        line for line in (out + err).splitlines() if line.lstrip().startswith("::") or "##[" in line
    ] == []
    assert (out + err).count("older syntax") == 4
    assert json.loads(out.splitlines()[-1]) == {"log": LOG}


def test_text_is_unchanged_outside_of_github(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("GITHUB_ACTIONS", raising=False)
    print_result(Namespace(json=False), {}, LOG)
    assert capsys.readouterr().out == f"{LOG}\n"
