"""Every module can be imported in a project that treats warnings as errors."""

import subprocess
import sys

from tests.pages import ROOT

IMPORT_ALL = "import importlib, sys\nfor name in sys.argv[1:]: importlib.import_module(name)"


def test_no_module_warns_when_it_is_imported() -> None:
    paths = [path for part in ("fixtures", "harness", "nodecore") for path in (ROOT / part).rglob("*.py")]
    names = [".".join(("cutheal", *path.relative_to(ROOT).with_suffix("").parts)) for path in paths]
    names.append("cutheal.systems")
    modules = sorted(name.removesuffix(".__init__") for name in names)
    assert "cutheal.harness.load.latencies" in modules
    command = [sys.executable, "-W", "error", "-c", IMPORT_ALL, *modules]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
