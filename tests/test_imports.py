"""Every module can be imported without a warning, and the core loads without the optional parts."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import grimp

from cutheal.harness.cli.commands.bench.plugin_overhead import plain_environment, write_minimal_config
from tests.optional_parts import is_optional
from tests.pages import ROOT

IMPORT_ALL = "import importlib, sys\nfor name in sys.argv[1:]: importlib.import_module(name)"

RECORD_MODULES = """
import pathlib, sys

def pytest_unconfigure():
    pathlib.Path("modules.txt").write_text(" ".join(sys.modules))
"""

STILL_LOADED = {
    "cutheal.fixtures.cluster_tests.deterministic",
    "cutheal.fixtures.loads",
    "cutheal.fixtures.loads.load_fixture",
    "cutheal.fixtures.loads.load_summary",
    "cutheal.harness.machine.clocks",
    "cutheal.harness.machine.clocks.skew",
    "cutheal.harness.machine.clocks.yama",
    "cutheal.harness.machine.containers",
    "cutheal.harness.machine.containers.container_process",
    "cutheal.harness.machine.containers.engine",
    "cutheal.harness.programs.container_status",
}
"""The optional modules that the exceptions of the contract in pyproject.toml load. Add none."""


def test_no_module_warns_when_it_is_imported() -> None:
    paths = [path for part in ("fixtures", "harness", "nodecore") for path in (ROOT / part).rglob("*.py")]
    names = [".".join(("cutheal", *path.relative_to(ROOT).with_suffix("").parts)) for path in paths]
    names.append("cutheal.systems")
    modules = sorted(name.removesuffix(".__init__") for name in names)
    assert "cutheal.harness.load.latencies" in modules
    command = [sys.executable, "-W", "error", "-c", IMPORT_ALL, *modules]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")


def optional_parts() -> list[str]:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    return next(contract["optional_parts"] for contract in contracts if "optional_parts" in contract)


def test_the_test_in_the_readme_loads_no_optional_part(tmp_path: Path) -> None:
    """This also notices what the contract cannot: an import in a function that every test calls."""
    examples = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    (tmp_path / "test_readme.py").write_text(next(code for code in examples if "cluster.partition(" in code))
    (tmp_path / "conftest.py").write_text(RECORD_MODULES)
    write_minimal_config(tmp_path)
    command = [sys.executable, "-m", "pytest"]
    result = subprocess.run(
        command, cwd=tmp_path, env=plain_environment(), capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout
    modules = (tmp_path / "modules.txt").read_text().split()
    parts = optional_parts()
    assert {module for module in modules if is_optional(module, parts)} == STILL_LOADED


def test_no_import_cycle_has_more_than_three_files():
    """Imports inside functions and for type checking count too."""
    graph = grimp.build_graph("cutheal", cache_dir=None)
    cycles = {
        frozenset({module} | graph.find_upstream_modules(module) & graph.find_downstream_modules(module))
        for module in graph.modules
    }
    assert [sorted(cycle) for cycle in cycles if len(cycle) > 3] == []
