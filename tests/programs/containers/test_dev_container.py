"""The dev container's options allow namespace mode for an ordinary user, and none of them is superfluous."""

import json
import re
import subprocess
import sysconfig

import pytest

from tests.pages import ROOT, page
from tests.programs.containers import images

DEFINITION = (ROOT / "examples/devcontainer/devcontainer.json").read_text()
OPTIONS = json.loads(re.sub(r"^\s*//.*", "", DEFINITION, flags=re.MULTILINE))["runArgs"]

NEEDED_ON_EVERY_KERNEL = [option for option in OPTIONS if "apparmor" not in option]

PROBE = """
from cutheal.harness.network.namespaces.hosts.unavailable import namespace_problem
print(namespace_problem())
"""

PARTITION = """
import pytest
from cutheal.systems import Redis

@pytest.mark.cluster(program=Redis(netns=True))
@pytest.mark.cutheal_accept("idle-fault", reason="it examines the servers, and needs no client")
def test_partition(cluster):
    old = cluster.leader()
    cluster.fail_over(by="partition")
    assert cluster.leader() is not old
"""


@pytest.fixture(scope="module")
def run_python(engine):
    image = images.make_workstation(engine)

    def run(options, *arguments):
        # The daemon of `.ci/run` has no bridge, which does not affect permissions.
        command = [engine.path, "run", "--rm", "--network=none", "--user=1000:1000", *options]
        command += [f"--volume={ROOT}:/source:ro", f"--volume={sysconfig.get_path('purelib')}:/libraries:ro"]
        command += ["--env=PYTHONPATH=/source:/libraries", "--env=PYTEST_DISABLE_PLUGIN_AUTOLOAD=1"]
        command += ["--workdir=/tmp", image, "python", *arguments]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    return run


def as_in_prose(option):
    return option.replace("=", " ", 1)


def test_an_ordinary_user_can_partition_namespaces(run_python, tmp_path):
    test = tmp_path / "test_partition.py"
    test.write_text(PARTITION)
    test.chmod(0o644)
    options = [*OPTIONS, f"--volume={test}:/tmp/{test.name}:ro"]
    assert "1 passed" in run_python(options, "-m", "pytest", "-p", "cutheal.fixtures.plugin")


@pytest.mark.parametrize("missing", NEEDED_ON_EVERY_KERNEL)
def test_namespace_mode_is_refused_without_an_option_and_the_advice_names_it(run_python, missing):
    (advice,) = run_python([option for option in OPTIONS if option != missing], "-c", PROBE).splitlines()
    assert as_in_prose(missing) in advice


def test_the_manual_names_the_same_options():
    assert f"\n{' '.join(map(as_in_prose, OPTIONS))}\n" in page("install.md").replace("\\\n", "")
