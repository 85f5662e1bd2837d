"""`cutheal explore --tx` searches on several machines, which exchange novel runs."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.machines import search_on
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.version import __version__
from tests.fixtures.conftest import InnerRun


def run_python(*argv: str, directory: Path) -> subprocess.CompletedProcess[str]:
    """Run Python in a subprocess, because execnet leaks pipes, which would cause warnings in later tests."""
    return subprocess.run([sys.executable, *argv], cwd=directory, capture_output=True, text=True, check=False)


@pytest.mark.slow
def test_a_failure_on_one_machine_is_copied_home_although_another_cannot_start(inner: InnerRun) -> None:
    inner.prepare(
        test="""
        from cutheal.harness.cluster.nemesis.nemesis import BLOCKS

        @pytest.mark.cluster(nodes=1)
        def test_it(cluster):
            with cluster.nemesis(for_s=1, dwell_s=1, faults=["pause"]):
                pass
            assert not BLOCKS.played[0].faults
        """
    )
    machines = ["--tx", "popen//python=/bin/false", "--tx", f"popen//python={sys.executable}"]
    argv = ["explore", "test_inner.py", "-n1", "--seed=7", "--json", *machines]
    completed = run_python("-m", cli.__name__, *argv, directory=inner.pytester.path)
    assert completed.returncode == ExitCode.FAILED, completed.stderr
    assert "popen" in completed.stderr
    assert json.loads(completed.stdout)["seed"] == 8
    case = ReplayCase.read(inner.pytester.path / json.loads(completed.stdout)["bundle"])
    assert (case.directory, bool(case.blocks[0].faults)) == (str(inner.pytester.path), True)


def test_a_machine_with_another_version_is_refused_in_one_line(tmp_path: Path) -> None:
    other = tmp_path / "other"
    (other / "cutheal").mkdir(parents=True)
    (other / "cutheal/__init__.py").touch()
    (other / "cutheal/version.py").write_text('__version__ = "0.1.2"')
    machine = f"popen//python=env PYTHONPATH={other} {sys.executable}"
    completed = run_python("-m", cli.__name__, "explore", "test_it.py", "--tx", machine, directory=tmp_path)
    assert (completed.returncode, completed.stdout) == (ExitCode.INCONCLUSIVE, "")
    (line,) = completed.stderr.splitlines()
    assert re.findall(r"\d+\.\d+\.\d+", line) == ["0.1.2", __version__]


SHARES_AND_RECEIVES = """
import json
from cutheal.harness.cli.commands import machines
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.search.run_protocol import RunRequest, RunOutcome, RunReport

def search(argv, peers):
    peers.share(RunReport(request=RunRequest(), outcome=RunOutcome.PASSED, features=(int(argv[0]),)))
    received = wait_for("a run from the other machine", lambda: [*peers.receive_shared()], bool, 60)
    print(json.dumps({argv[0]: [run.features for run in received]}))
    return 0

machines.search_here(channel, search)
"""


def test_a_shared_run_reaches_only_the_other_machines(tmp_path: Path) -> None:
    here = f"""
import json
from cutheal.harness.cli.commands import machines
machines.REMOTE_SOURCE = {SHARES_AND_RECEIVES!r}
first, second = machines.search_on(["popen", "popen"], lambda number: [str(number)], print)
print(json.dumps(first.document | second.document))
"""
    assert json.loads(run_python("-c", here, directory=tmp_path).stdout) == {"0": [[1]], "1": [[0]]}


def test_a_count_before_a_machine_starts_that_many_searches() -> None:
    numbers: list[int] = []
    lost: list[str] = []

    def argv(number: int) -> list[str]:
        numbers.append(number)
        return ["explore", "--help"]

    search_on(["2*popen"], argv, lost.append)
    assert numbers == [0, 1]
