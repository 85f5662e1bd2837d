"""Runs the tests of the core, or any command, by the rules of macOS.

    python -m tests.macos [PYTEST OPTIONS]
    python -m tests.macos cutheal doctor

On a Mac, the command just runs. On Linux, it runs in a temporary environment that has the packages of this
one, and whose interpreters start the simulation. So no child process escapes it by clearing its variables.
"""

import json
import os
import resource
import signal
import subprocess
import sys
import sysconfig
import tempfile
import venv
from pathlib import Path

from tests.macos.linux_names import names_that_macos_lacks

ROOT = Path(__file__).parents[2]

CORE_TESTS = (
    "tests/macos",
    # The README's test, the tutorial and the demo
    "tests/test_imports.py",
    "tests/fixtures/test_first_steps.py",
    "tests/cli/test_demo.py",
    # Faults, waits and the report
    "tests/integration/test_deletes.py",
    "tests/cluster/test_injecting_faults.py",
    "tests/cluster/leaders/test_cp_clusters.py",
    # Processes and ports
    "tests/machine/launcher/test_launcher.py",
    "tests/machine/processes/test_worker_death.py",
    "tests/machine/sockets/test_ports.py",
    "tests/programs/test_process_trees.py",
    # The checks that need the owner of a socket or of a file
    "tests/programs/test_dead_servers.py",
    "tests/programs/test_gossip.py",
    "tests/programs/test_node_warnings.py",
    "tests/programs/test_unchanged_nodes.py",
    "tests/network/proxies/test_borrowed_links.py",
    "tests/network/proxies/test_watched_destinations.py",
    # The link fixture
    "tests/link/test_stream_faults.py",
    "tests/link/test_transparency.py",
)

OPEN_FILES = 256
"""The usual soft limit: NOFILE in XNU's bsd/sys/param.h."""

TEMPORARY_DIRECTORY_BYTES = 48
"""The length of a directory below /var/folders, as confstr(3) returns it."""


def create_environment(directory: Path) -> Path:
    """Create the environment, and return the directory of its programs."""
    venv.create(directory, symlinks=True)
    programs = directory / "bin"
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(directory)}))
    (packages / "macos_simulation").symlink_to(Path(__file__).with_name("simulation"))
    (packages / "missing_names.json").write_text(json.dumps(names_that_macos_lacks()))
    (packages / "macos_simulation.pth").write_text(
        f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n"
        f"import macos_simulation; macos_simulation.start({str(packages / 'missing_names.json')!r})\n"
    )
    own_programs = Path(sys.executable).parent
    for program in own_programs.iterdir():
        copy = programs / program.name
        if copy.exists() or not program.is_file():
            continue
        with program.open("rb") as file:
            is_script = file.read(2) == b"#!"
        if is_script:
            copy.write_text(program.read_text().replace(str(own_programs), str(programs)))
            copy.chmod(0o755)
        else:
            copy.symlink_to(program)
    return programs


def create_temporary_directory(parent: Path) -> Path:
    """As on a Mac, its path is long, and leads through a symbolic link."""
    (parent / "private").mkdir()
    (parent / "var").symlink_to("private")
    directory = Path(f"{parent}/var/".ljust(TEMPORARY_DIRECTORY_BYTES - 1, "x") + "T")
    directory.mkdir()
    return directory


def run(command: list[str], programs: Path, **variables: str) -> int:
    path = f"{programs}{os.pathsep}{os.environ['PATH']}"
    return subprocess.run(command, env={**os.environ, "PATH": path, **variables}, check=False).returncode


def main(arguments: list[str]) -> int:
    command = arguments
    if not arguments or arguments[0].startswith("-"):
        os.chdir(ROOT)
        command = ["pytest", "-n", "4", "--links", "toxiproxy", "-m", "", *CORE_TESTS, *arguments]
    if sys.platform == "darwin":
        return run(command, Path(sys.executable).parent)
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    with tempfile.TemporaryDirectory(prefix="macos-") as name:
        directory = Path(name)
        directory.chmod(0o755)  # Some tests switch to another user.
        programs = create_environment(directory / "environment")
        temporary = create_temporary_directory(directory)
        # A plugin of Hypothesis would import trio, which the simulation hides.
        return run(command, programs, TMPDIR=f"{temporary}/", HYPOTHESIS_NO_PLUGINS="1")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The environment is then removed too.
    sys.exit(main(sys.argv[1:]))
