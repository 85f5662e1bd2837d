"""Records the data that a release stores, beside the recordings of earlier releases.

Run it on the code of `LAST_RELEASE`. It needs Redis, FUSE and network namespaces.

python -m tests.released.recorder
"""

import json
import platform
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

import cutheal
from cutheal.harness.report.document import build_document
from tests.released import LAST_RELEASE
from tests.report.structure import structure_of, verdicts_of
from tests.sweep.sample_project import SampleProject
from tests.sweep.servers import running_redis

RELEASED = Path(__file__).parent
CHECKS = RELEASED / "project/recorded_checks.py"
BUNDLES = ("workload", "replication", "nemesis", "wait")
BUNDLE_FILES = ("run.json", "schedule.json", "history*.jsonl", "*.log")


def record_release(directory: Path) -> None:
    """Run the checks, a benchmark and a sweep in an empty directory, and keep what they write."""
    shutil.copy(CHECKS, directory)
    options = ["--cutheal-bundles=bundles", "--cutheal-report-passed", "--cutheal-load-json=load.json"]
    subprocess.run([sys.executable, "-m", "pytest", CHECKS.name, *options], cwd=directory, check=False)
    _record_bundles(directory, RELEASED.parent / "report/released" / LAST_RELEASE)
    _record_crash_points(directory, RELEASED / "crash_points" / f"{LAST_RELEASE}.tar.gz")
    _record_raft(directory, RELEASED.parent / f"nodecore/runtime/released_data/three_members_{LAST_RELEASE}")
    _record_measurements(directory, RELEASED / "measurements" / LAST_RELEASE)
    _record_sweep(directory, RELEASED / "sweeps" / LAST_RELEASE / "stock")


def _record_bundles(directory: Path, target: Path) -> None:
    expected = {}
    for name in BUNDLES:
        (bundle,) = directory.glob(f"bundles/*test_{name}-*")
        for pattern in BUNDLE_FILES:
            for file in bundle.glob(pattern):
                _copy_text(file, target / name, directory)
        results = {"report": structure_of(build_document(target / name))}
        for history in (target / name).glob("history-*.jsonl"):
            results["verdicts"] = verdicts_of(history, [history.stem.removeprefix("history-")])
        expected[name] = results
    (target / "expected.json").write_text(json.dumps(expected) + "\n")


def _record_crash_points(directory: Path, target: Path) -> None:
    """Git keeps neither empty directories nor most modes, so the points go into an archive."""
    target.parent.mkdir(exist_ok=True)
    with tarfile.open(target, "x:gz") as archive:
        for mode in ("namespaces", "proxies"):
            (point,) = directory.glob(f"bundles/*test_crash_point-{mode}-*/private/crash-point.tar")
            archive.add(point, mode)


def _record_raft(directory: Path, target: Path) -> None:
    shutil.copytree(directory / "raft", target)
    journal = target / "raft.journal"
    journal.write_bytes(journal.read_bytes().rstrip(b"\0"))  # Most of the file is preallocated.


def _record_measurements(directory: Path, target: Path) -> None:
    command = [sys.executable, "-m", "cutheal", "bench", "cut", "--nodes=3", "--pairs=3", "--json"]
    with (directory / "bench.json").open("w") as output:
        subprocess.run(command, cwd=directory, stdout=output, check=True)
    for name in ("load.json", "bench.json"):
        _copy_text(directory / name, target, directory)


def _record_sweep(directory: Path, target: Path) -> None:
    with running_redis() as port:
        project = SampleProject(directory, port)
        project.sweep("--cutheal-sweep-accept", "checks/stock_checks.py")
    for name in ("report.json", "cutheal-accepted.toml"):
        _copy_text(project.path / name, target, directory)


def _copy_text(file: Path, target: Path, directory: Path) -> None:
    """Copy a file into `target`, without the name and the paths of this machine."""
    replacements = {
        str(directory): "/recorded",
        sys.prefix: "/venv",
        sys.base_prefix: "/python",
        str(Path(cutheal.__file__).parent.parent): "/checkout",
        f'"{platform.node()}"': '"recorder"',
    }
    text = file.read_text()
    for original, replacement in replacements.items():
        text = text.replace(original, replacement)
    target.mkdir(parents=True, exist_ok=True)
    with (target / file.name).open("x") as copy:  # A recording is never replaced.
        copy.write(text)


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        record_release(Path(temporary))
