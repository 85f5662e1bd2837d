"""Installs the oldest version of each runtime dependency into the current environment, for `tox -e lowest`.

The test tools are not lowered. Each one gets its newest release that accepts those versions, whatever its
lower bound in the `test` extra is.
"""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

PYPROJECT = Path(__file__).parent.parent / "pyproject.toml"

COMPANIONS = ("celery>=5",)  # The resolver would otherwise try releases that no longer build.


def lower_bounds() -> dict[str, str]:
    """Return the version in each `NAME>=VERSION` of the runtime dependencies."""
    dependencies = tomllib.loads(PYPROJECT.read_text())["project"]["dependencies"]
    return dict(requirement.split(">=") for requirement in dependencies)


def requirements() -> list[str]:
    extras = tomllib.loads(PYPROJECT.read_text())["project"]["optional-dependencies"]
    tools = [tool for extra in ("test", "charts", "mysql", "servers") for tool in extras[extra]]
    unbounded = [re.sub(r">=[\w.]+,?", "", tool) for tool in tools if not tool.startswith("cutheal")]
    return [*(f"{name}=={version}" for name, version in lower_bounds().items()), *COMPANIONS, *unbounded]


if __name__ == "__main__":
    install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", sys.executable]
    sys.exit(subprocess.call([*install, *requirements()]))
