"""A compose file with too many services is refused before anything starts."""

from pathlib import Path

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from tests.messages import says


@pytest.mark.usefixtures("compose_tool")
def test_up_names_the_limit_and_the_count(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    services = "".join(f"  s{number}: {{image: none}}\n" for number in range(51))
    (tmp_path / "compose.yaml").write_text(f"services:\n{services}")
    assert cli.main(["up", str(tmp_path / "compose.yaml")]) == ExitCode.USAGE_ERROR
    [line] = capsys.readouterr().err.splitlines()
    assert says(line, "50", "51")
    assert "service" in line
