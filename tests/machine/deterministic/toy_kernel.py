"""A two-file project with the make targets of Linux, because the real kernel takes minutes to build."""

import hashlib
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from cutheal.harness.machine.deterministic.kernel import VARIABLE, platform_problem

BUILD_REQUIREMENTS = [
    pytest.mark.skipif(platform_problem() is not None, reason=platform_problem() or ""),
    pytest.mark.skipif(not (shutil.which("make") and shutil.which("patch")), reason="needs make and patch"),
]

MAKEFILE = """
olddefconfig:
first.o:
\t@echo "  CC      $@"; echo $@ >> "$$COMPILED"; cp version $@
second.o: first.o
\t@echo "  CC      $@"; echo $@ >> "$$COMPILED"; printf half > $@; eval "$$MIDWAY"; cp version $@
vmlinux: second.o
\t@test -s first.o && cat first.o second.o > $@
"""

PATCHES = {
    "02-finish.patch": "--- a/version\n+++ b/version\n@@ -1 +1 @@\n-halfway\n+patched\n",
    "01-begin.patch": "A description.\n\n--- a/version\n+++ b/version\n@@ -1 +1 @@\n-original\n+halfway\n",
}
"""A series that applies only in the order of its names."""

INSTALLER = """
import os, platform, sys
from pathlib import Path
from cutheal.harness.machine.deterministic import kernel, linux_source

# The installer always sees a machine without Debian's package, and the test's server in place of kernel.org.
patches, linux_source.KERNEL_ORG_URL, linux_source.KERNEL_ORG_SHA256, *arguments = sys.argv[1:]
platform.freedesktop_os_release = lambda: {"ID": "ubuntu", "VERSION_ID": "24.04"}
kernel.PATCH_DIRECTORY = Path(patches)

def allow_only_local_urls(event, details):
    if event == "urllib.Request" and not details[0].startswith(("file:", "http://127.0.0.1:")):
        sys.exit(f"a test tried to download {details[0]}")

sys.addaudithook(allow_only_local_urls)

from cutheal.harness.cli import main
from cutheal.harness.cli.commands import installing
from cutheal.harness.machine.deterministic import build

build.REQUIRED_TOOLS = os.environ["REQUIRED_TOOLS"].split()
build.PROGRESS_INTERVAL_S = installing.PROGRESS_INTERVAL_S = 0
os.environ["INSTALLER"] = str(os.getpid())
sys.exit(main(["deterministic", "install", *arguments]))
"""


class Project:
    """A source archive, a cache directory, and a record of the files that make has compiled.

    Attributes:
        url: Where the installer downloads the archive from, unless it is given `--from`.
        required_tools: The programs that the installer looks for.
    """

    def __init__(self, directory: Path, cache_name: str = "cache") -> None:
        self.directory = directory
        self.cache = directory / cache_name
        self.archive = directory / "linux.tar"
        self.patches = directory / "patches"
        self.url = (directory / "no server").as_uri()
        self.required_tools = ["make"]
        source = directory / "linux"
        source.mkdir()
        (source / "Makefile").write_text(MAKEFILE)
        (source / "version").write_text("original\n")
        self.patches.mkdir()
        for name, text in PATCHES.items():
            (self.patches / name).write_text(text)
        with tarfile.open(self.archive, "w") as archive:
            archive.add(source, "linux")
        self.sha256 = hashlib.sha256(self.archive.read_bytes()).hexdigest()

    def start(self, *arguments: str | Path, midway: str = "true") -> subprocess.Popen[str]:
        """Start the installer. `midway` is a shell command that runs while `second.o` is half written."""
        environment = {name: value for name, value in os.environ.items() if name != VARIABLE}
        environment["XDG_CACHE_HOME"] = str(self.cache)
        environment["TMPDIR"] = str(self.directory)
        environment["COMPILED"] = str(self.directory / "compiled")
        environment["MIDWAY"] = midway
        environment["REQUIRED_TOOLS"] = " ".join(self.required_tools)
        command = [sys.executable, "-c", INSTALLER, self.patches, self.url, self.sha256, *arguments]
        pipe = subprocess.PIPE
        return subprocess.Popen(command, env=environment, stdout=pipe, stderr=pipe, text=True)

    def run(self, *arguments: str | Path, midway: str = "true") -> subprocess.CompletedProcess[str]:
        """Run the installer to its end."""
        with self.start(*arguments, midway=midway) as installer:
            stdout, stderr = installer.communicate()
        return subprocess.CompletedProcess(installer.args, installer.returncode, stdout, stderr)

    def install(self, midway: str = "true") -> subprocess.CompletedProcess[str]:
        """Install from the local archive."""
        return self.run("--from", self.archive, "--sha256", self.sha256, midway=midway)

    def compiled(self) -> list[str]:
        return (self.directory / "compiled").read_text().split()


def installed_content(result: subprocess.CompletedProcess[str]) -> str:
    assert result.returncode == 0, result.stderr
    return Path(result.stdout.strip()).read_text()
