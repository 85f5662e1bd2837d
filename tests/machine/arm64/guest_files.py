"""Fetches the kernel, the Debian packages, Python and the wheels of the ARM64 guest into cutheal's cache.

apt uses this machine's sources, but keeps its state in a temporary directory. To get newer packages, remove
`~/.cache/cutheal/arm64-guest`.
"""

import asyncio
import os
import shutil
import subprocess
import sys
import tomllib
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory

import rattler

from cutheal.harness.machine.builds import cache_directory
from cutheal.systems.downloads import CHANNEL_VARIABLE
from tests.machine.virtual_machine import MODULES, ROOT, unpack, unpack_boot_files

PYTHON_VERSION = "3.15"
PYTHON_PREFIX = "opt/python"
"""Debian's Python is too old, so this one is from conda-forge."""
PYTHON = f"/{PYTHON_PREFIX}/bin/python{PYTHON_VERSION}"
LIBRARY = f"{PYTHON_PREFIX}/lib/python{PYTHON_VERSION}"

PACKAGES = (
    "base-files",
    "base-passwd",
    "coreutils",
    "dash",
    "grep",
    "libc-bin",
    "libstdc++6",
    "redis-server",
    "sed",
    "util-linux",
)
WHEELS = ("redis",)
"""What the guest needs besides cutheal and its dependencies."""

PLATFORM = "aarch64-manylinux_2_34"

APT_CONFIGURATION = """
APT::Architecture "arm64";
#clear APT::Architectures;
Dir::State "{directory}";
Dir::State::status "{directory}/status";
Dir::Cache "{directory}";
Dir::Log "{directory}";
// These hooks would update or clean this machine's own caches.
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
"""


def fetch_guest_files() -> Path:
    """Return a directory with the guest's `boot` and `root`. Only the first call downloads anything."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    inputs = repr((Path(__file__).read_text(), MODULES, project["dependencies"], ROOT))
    files = cache_directory("arm64-guest") / sha256(inputs.encode()).hexdigest()[:16]
    if not files.exists():
        print(f"Fetching the guest's files into {files}", flush=True)
        os.umask(0o022)  # The guest's user has to read them.
        files.parent.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=files.parent) as directory:
            unfinished = Path(directory, "files")
            apt_options = _prepare_apt(Path(directory, "apt"))
            unpack_boot_files("arm64", unfinished / "boot", apt_options)
            _run(
                "apt-get",
                *apt_options,
                "install",
                "--download-only",
                "-y",
                "--no-install-recommends",
                *PACKAGES,
            )
            _fill_root(unfinished / "root", sorted(Path(directory, "apt/archives").glob("*.deb")))
            unfinished.rename(files)
    return files


def compile_modules(*directories: Path) -> None:
    """Write bytecode, which is the same on every CPU. The guest would need minutes for it in every run."""
    _run(sys.executable, "-m", "compileall", "-q", *map(str, directories))


def _prepare_apt(directory: Path) -> list[str]:
    """Return the options that make apt see an ARM64 machine on which nothing is installed."""
    for name in ("lists/partial", "archives/partial"):
        (directory / name).mkdir(parents=True)
    (directory / "status").touch()
    (directory / "apt.conf").write_text(APT_CONFIGURATION.format(directory=directory))
    options = ["--config-file", str(directory / "apt.conf")]
    _run("apt-get", *options, "update")
    return options


def _fill_root(root: Path, archives: list[Path]) -> None:
    root.mkdir()
    for archive in archives:
        unpack(archive, root)
    # The packages' installation scripts would create these, but they cannot run here.
    for name in ("passwd", "group"):
        shutil.copyfile(root / f"usr/share/base-passwd/{name}.master", root / "etc" / name)
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    asyncio.run(_install_python(root / PYTHON_PREFIX))
    # uv evaluates environment markers for the guest. pip would evaluate them for this machine's Python, and
    # leave out a dependency that only the guest's needs.
    install = [
        sys.executable,
        "-m",
        "uv",
        "pip",
        "install",
        "--target",
        str(root / LIBRARY / "site-packages"),
    ]
    install += [f"--python-version={PYTHON_VERSION}", f"--python-platform={PLATFORM}"]
    install += ["--only-binary=:all:", "--no-binary=cutheal"]
    _run(*install, "--link-mode=copy", "--editable", str(ROOT), *WHEELS)
    compile_modules(root / LIBRARY)


async def _install_python(prefix: Path) -> None:
    platform = rattler.Subdir("linux-aarch64")
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in (("__glibc", "2.36"), ("__linux", "6.1"), ("__unix", "0"))
    ]
    records = await rattler.solve(
        [os.environ.get(CHANNEL_VARIABLE) or "conda-forge"],
        [f"python {PYTHON_VERSION}.* *_cp{PYTHON_VERSION.replace('.', '')}"],
        platforms=[platform, rattler.Subdir("noarch")],
        virtual_packages=system,
        channel_relations="disabled",
    )
    await rattler.install(records, prefix, platform=platform, show_progress=False)


def _run(*command: str) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"`{' '.join(command)}` failed:\n{result.stdout}{result.stderr}")
