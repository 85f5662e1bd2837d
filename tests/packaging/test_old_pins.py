"""Installing the wheel changes no package of a project with old pins, and cutheal works there.

These tests install packages from the package index.
"""

import json
import sys
from pathlib import Path

import pytest

from tests.packaging.test_installed import run, wheel_from_sdist, write

pytestmark = [pytest.mark.slow, pytest.mark.takes_long]

PINS = {
    "flask": (
        "flask==3.1.2",
        "jinja2==3.1.6",
        "cryptography==46.0.3",
        "pytest==9.0.0",
        "urllib3==2.5.0",
        "pygments<3",
    ),
    "asyncio": ("pytest==9.0.1", "pytest-asyncio==1.3.0", "setuptools==80.9.0", "pygments<3"),
}

PROJECT = {
    "pytest.ini": "[pytest]\n",
    "conftest.py": """
import http.server, threading, pytest

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

@pytest.fixture(scope="session")
def address():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()
""",
    "shop.py": """
import urllib.request

def status(address):
    return urllib.request.urlopen(f"http://{address}/stock", timeout=2).status
""",
    "test_plain.py": "def test_plain(): pass\n",
    "test_link.py": """
import pytest, shop

def test_link(link, address):
    server = link(address)
    with server.cut("blackhole"), pytest.raises(OSError):
        shop.status(f"{server.host}:{server.port}")
    assert shop.status(f"{server.host}:{server.port}") == 200
""",
    "test_failure.py": """
import pytest

@pytest.mark.xfail(strict=True)
def test_expected(): assert False

def test_failure(cluster):
    with cluster.partition(cluster.nodes[:1], cluster.nodes[1:]):
        assert False
""",
    "test_sweep.py": """
import subprocess, sys, pytest, shop

@pytest.fixture(scope="session")
def address():
    command = [sys.executable, "-u", "-m", "http.server", "--bind", "127.0.0.1", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        yield "127.0.0.1:" + server.stdout.readline().split()[5]
        server.kill()

def test_status(address):
    assert shop.status(address) == 200
""",
    "stock": "3\n",
}


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return wheel_from_sdist(tmp_path_factory.mktemp("wheel"))


def pip(python: str, *arguments: str) -> str:
    """Run the outer pip on an environment that has neither pip nor setuptools of its own."""
    return run([sys.executable, "-m", "pip", "--python", python, "--disable-pip-version-check", *arguments])


def versions(python: str) -> dict[str, str]:
    return {entry["name"]: entry["version"] for entry in json.loads(pip(python, "list", "--format=json"))}


def environment_with(directory: Path, *pins: str) -> str:
    run([sys.executable, "-m", "venv", "--without-pip", str(directory)])
    python = str(directory / "bin" / "python")
    pip(python, "install", "--no-compile", *pins)
    return python


@pytest.mark.parametrize("pins", PINS)
def test_installation_changes_no_version_and_cutheal_works(
    wheel: Path, pytester: pytest.Pytester, tmp_path: Path, pins: str
) -> None:
    python = environment_with(tmp_path / "venv", *PINS[pins])
    before = versions(python)
    pip(python, "install", "--no-compile", str(wheel))
    after = versions(python)
    assert {name: after[name] for name in before} == before
    assert after.get("setuptools") == before.get("setuptools")

    write(pytester.path, PROJECT)
    assert pytester.run(Path(python).with_name("cutheal"), "demo").ret == 0
    result = pytester.run(python, "-m", "pytest", "test_link.py", "test_failure.py")
    result.assert_outcomes(passed=1, failed=1, xfailed=1)
    (report,) = pytester.path.glob(".pytest_cache/d/cutheal/*/report.html")
    assert "test_failure" in report.read_text()
    # A sweep exits with 3 if it could try no call site, even if it accepts its gaps.
    assert pytester.run(python, "-m", "pytest", "test_sweep.py", "--cutheal-sweep-accept").ret == 0


def test_a_later_downgrade_of_pytest_affects_only_runs_that_use_cutheal(
    wheel: Path, pytester: pytest.Pytester, tmp_path: Path
) -> None:
    python = environment_with(tmp_path / "venv", "pytest==8.4.2")
    pip(python, "install", "--no-compile", "--no-deps", str(wheel))
    marked = "import pytest\n@pytest.mark.sweep_fault('reset', at='shop.py::status')\ndef test_marked(): pass"
    write(pytester.path, PROJECT | {"test_marked.py": marked})
    result = pytester.run(
        python, "-m", "pytest", "--assert=plain", "test_plain.py", "test_link.py", "test_marked.py"
    )
    result.assert_outcomes(passed=1, errors=2)
    result.stdout.fnmatch_lines(["cutheal * pytest 9.0 * 8.4.2 *"] * 2)
