"""Every kind of installation works, also in a project whose directories have the same names as ours."""

import os
import shutil
import subprocess
import sys
import sysconfig
from email import message_from_bytes
from pathlib import Path
from zipfile import ZipFile

import pytest

from cutheal.harness.machine.deterministic.kernel import patch_series
from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.pages import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.takes_long]

GIT_IDENTITY = ("-c", "user.name=test", "-c", "user.email=test@localhost")


class Environment:
    """A virtual environment with the libraries of the current one, but without its cutheal."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        run([sys.executable, "-m", "venv", "--without-pip", str(directory)])
        # Directories in a .pth file come last on sys.path, and their own .pth files are not processed. That
        # hides the editable cutheal of the outer environment.
        libraries = "\n".join({sysconfig.get_path("purelib"), sysconfig.get_path("platlib")})
        (self.site_packages / "libraries.pth").write_text(libraries)

    def install(self, *arguments: str) -> None:
        """Run `pip install` offline. Modules are compiled on import, which is faster than compiling all."""
        offline = ["--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--no-compile"]
        # pip can see the metadata of the outer cutheal, and under tox it would consider that sufficient.
        run([self.program("python"), "-m", "pip", "install", "--ignore-installed", *offline, *arguments])

    def program(self, name: str) -> str:
        return str(self._directory / "bin" / name)

    @property
    def site_packages(self) -> Path:
        version = f"python{sys.version_info.major}.{sys.version_info.minor}"
        return self._directory / "lib" / version / "site-packages"


def repository_at(directory: Path) -> str:
    """Commit the working tree to a new repository, and return its URL for pip."""
    run(["git", "init", "--quiet", str(directory)])
    git = ["git", "--git-dir", str(directory / ".git"), "--work-tree", str(ROOT), *GIT_IDENTITY]
    run([*git, "add", "--all"])
    run([*git, "commit", "--quiet", "--message", "Snapshot"])
    return f"git+file://{directory}"


def wheel_from_sdist(directory: Path) -> Path:
    """Build an sdist, then build a wheel from it as pip does, and return the path of the wheel."""
    build = [sys.executable, "-m", "hatchling", "build", "--directory", str(directory), "--target"]
    run([*build, "sdist"])
    (archive,) = directory.glob("*.tar.gz")
    run(["tar", "-xf", str(archive)], directory)
    run([*build, "wheel"], directory / archive.name.removesuffix(".tar.gz"))
    (wheel,) = directory.glob("*.whl")
    return wheel


def run(command: list[str], directory: Path = ROOT) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    result = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, errors="replace", check=False
    )
    assert result.returncode == 0, f"{' '.join(command)}\n{result.stdout}{result.stderr}"
    return result.stdout


PROJECT = {
    "pytest.ini": f"""
[pytest]
filterwarnings = error
addopts = --links=embedded --nodes=green {DISABLED_PLUGINS}
""",
    "conftest.py": """
from fixtures.orders import ORDERS

def pytest_addoption(parser):
    parser.addoption("--nodes", default="blue")
""",
    "fixtures/orders.py": "ORDERS = ['tea']\n",
    "harness/browser.py": "BROWSER = 'firefox'\n",
    "tests/fixtures/shop.py": "SHOP = 'corner'\n",
    "tests/test_shop.py": """
import pytest

from cutheal import Instance, ConditionNotMet
from fixtures.orders import ORDERS
from harness.browser import BROWSER
from tests.fixtures.shop import SHOP

def test_own_directories():
    assert (ORDERS, BROWSER, SHOP) == (["tea"], "firefox", "corner")

@pytest.mark.cluster("staging")
def test_own_option_and_mark(request):
    assert request.config.getoption("--nodes") == "green"
    assert request.node.get_closest_marker("cluster").args == ("staging",)

def test_cluster(cluster):
    s1, *others = cluster.nodes
    s1.api.register("orders", Instance("127.0.0.1", 8080))
    cluster.wait_converged(within_s=60)
""",
}
"""A project whose directories, option and mark have the same names as those of cutheal."""


@pytest.fixture(scope="module")
def editable(tmp_path_factory: pytest.TempPathFactory) -> Environment:
    environment = Environment(tmp_path_factory.mktemp("editable"))
    environment.install("--editable", str(ROOT))
    return environment


@pytest.fixture(scope="module")
def from_repository(tmp_path_factory: pytest.TempPathFactory) -> Environment:
    """An environment with a wheel that was built by `pip install git+...`."""
    environment = Environment(tmp_path_factory.mktemp("wheel"))
    environment.install(repository_at(tmp_path_factory.mktemp("repository")))
    return environment


@pytest.fixture(scope="module", params=["editable", "from_repository"])
def installed(request: pytest.FixtureRequest) -> Environment:
    environment: Environment = request.getfixturevalue(request.param)
    return environment


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def run_tests(environment: Environment, project: Path) -> None:
    """Run a project's tests without its directory on sys.path, as `pytest` does, and then with it.

    Only imports differ between the two, so the second run starts no cluster.
    """
    run([environment.program("python"), "-P", "-m", "pytest"], project)
    run([environment.program("python"), "-m", "pytest", "-k", "not test_cluster"], project)


def test_project_directories_with_our_names_are_importable(installed: Environment, tmp_path: Path) -> None:
    """They have no __init__.py, so a package of the same name would hide them."""
    write(tmp_path, PROJECT)
    run_tests(installed, tmp_path)


def test_project_packages_with_our_names_are_importable(editable: Environment, tmp_path: Path) -> None:
    packages = {
        f"{directory}/__init__.py": "" for directory in ("fixtures", "harness", "tests", "tests/fixtures")
    }
    write(tmp_path, PROJECT | packages)
    run_tests(editable, tmp_path)


def test_pypi_package_named_fixtures_is_not_shadowed(from_repository: Environment, tmp_path: Path) -> None:
    test = "import fixtures\n\ndef test_it_is_theirs(): assert fixtures.Fixture == 'theirs'\n"
    write(tmp_path, {"test_theirs.py": test, "pytest.ini": f"[pytest]\naddopts = {DISABLED_PLUGINS}\n"})
    write(from_repository.site_packages, {"fixtures/__init__.py": "Fixture = 'theirs'\n"})
    try:
        run_tests(from_repository, tmp_path)
    finally:
        shutil.rmtree(from_repository.site_packages / "fixtures")


def test_installed_command_runs_the_demo(from_repository: Environment, tmp_path: Path) -> None:
    assert "every table is as specified" in run([from_repository.program("cutheal"), "demo"], tmp_path)


def assert_licenses_are_declared(files: dict[str, bytes]) -> None:
    """The wheel contains a patch for Linux, so it must name the GPL and include its text."""
    (metadata_name,) = [name for name in files if name.endswith(".dist-info/METADATA")]
    metadata = message_from_bytes(files[metadata_name])
    assert metadata["License-Expression"] == "Apache-2.0 AND GPL-2.0-only"
    licenses = metadata_name.replace("METADATA", "licenses")
    titles = [files[f"{licenses}/{name}"].split()[0] for name in metadata.get_all("License-File")]
    assert sorted(titles) == [b"Apache", b"GNU"]
    for name in ("config", *(f"patches/{patch.name}" for patch in patch_series())):
        first_line = files[f"cutheal/harness/machine/deterministic/kernel/{name}"].splitlines()[0]
        assert first_line.endswith(b"SPDX-License-Identifier: GPL-2.0-only")


def test_sdist_installs_the_same_files(from_repository: Environment, tmp_path: Path) -> None:
    """The comparison includes entry points and metadata."""
    with ZipFile(wheel_from_sdist(tmp_path)) as wheel:
        files = {name: wheel.read(name) for name in wheel.namelist() if not name.endswith("/RECORD")}
    names = {name.partition("/")[0].partition("-")[0] for name in files}
    assert names == {"cutheal"}
    assert "cutheal/py.typed" in files  # type checkers look for it
    assert_licenses_are_declared(files)
    site_packages = from_repository.site_packages
    assert [name for name, content in files.items() if (site_packages / name).read_bytes() != content] == []
    installed = {
        path for name in names for path in (site_packages / name).rglob("*.*") if path.suffix != ".pyc"
    }
    assert {str(path.relative_to(site_packages)) for path in installed} <= files.keys()
