"""A copy of the project in `project/`, on which a test can run pytest as a user would."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from textwrap import dedent
from typing import Any

TEMPLATE = Path(__file__).with_name("project")
RUN_LIMIT_REAL_S = 600

INI = """
[pytest]
python_files = *_checks.py
pythonpath = .
cutheal_sweep_exempt = table visits, key cached
addopts = --strict-markers -p no:cacheprovider -p cutheal -p xdist
"""


@dataclass(frozen=True)
class PytestRun:
    exit_code: int
    output: str
    report: dict[str, Any] | None = None
    """The JSON report, if this was a sweep that wrote one."""

    @property
    def findings(self) -> list[dict[str, Any]]:
        return [finding for group in self.report["groups"] for finding in group["findings"]]

    def finding_in(self, test_name: str) -> dict[str, Any]:
        (finding,) = [finding for finding in self.findings if finding["test"].endswith(f"::{test_name}")]
        return finding

    @property
    def statuses(self) -> list[str]:
        return [site["status"] for site in self.report["sites"]]


class SampleProject:
    def __init__(self, directory: Path, redis_port: int, postgresql_port: int = 0) -> None:
        self.path = directory / "project"
        self.temporary = directory / "tmp"
        self.temporary.mkdir()
        shutil.copytree(TEMPLATE, self.path, ignore=shutil.ignore_patterns("__pycache__"))
        (self.path / "checks/shared_fixtures.py").rename(self.path / "checks/conftest.py")
        self.write("pytest.ini", INI)
        inherited = {
            name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", "GITHUB_"))
        }
        self.environment = inherited | {
            "SHOP_REDIS_PORT": str(redis_port),
            "SHOP_POSTGRESQL_PORT": str(postgresql_port),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "TMPDIR": str(self.temporary),
        }

    def write(self, name: str, text: str) -> None:
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(dedent(text))

    def edit(self, name: str, old: str, new: str) -> None:
        text = (self.path / name).read_text()
        assert old in text
        (self.path / name).write_text(text.replace(old, new, 1))

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-m", "pytest", *arguments],
            cwd=self.path,
            env=self.environment,
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def pytest(self, *arguments: str, typed: str = "") -> PytestRun:
        with self.start(*arguments) as process:
            try:
                output, _ = process.communicate(typed, RUN_LIMIT_REAL_S)
            finally:
                process.kill()
        print(output)
        assert [path.name for path in self.temporary.glob("cutheal*")] == []
        return PytestRun(process.returncode, output)

    def sweep(self, *arguments: str) -> PytestRun:
        report = self.path / "report.json"
        report.unlink(missing_ok=True)
        run = self.pytest("--cutheal-sweep", f"--cutheal-sweep-json={report}", *arguments)
        return PytestRun(
            run.exit_code, run.output, json.loads(report.read_text()) if report.exists() else None
        )

    def reproduce(self, finding: dict[str, Any], *arguments: str, typed: str = "") -> PytestRun:
        return self.pytest(*shlex.split(finding["reproduce"])[1:], *arguments, typed=typed)
