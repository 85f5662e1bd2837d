"""The sweep's interception works in a container with default settings, for an ordinary user."""

import sysconfig

import pytest

from tests.pages import ROOT
from tests.programs.containers import images

pytestmark = [pytest.mark.slow, pytest.mark.takes_long]

TESTS_THAT_NEED_NO_SERVER = (
    "tests/sweep/interception/test_redirection.py",
    "tests/sweep/interception/test_faults.py::test_half_open_connection_shows_how_the_client_waits",
    "tests/sweep/interception/test_stacks.py::test_threads_pools_and_forked_children_have_their_own_stacks",
    "tests/sweep/interception/test_stacks.py::test_c_library_without_a_hook_has_the_stack_of_each_of_its_threads",
)

PRINT_CHOSEN_WAY = """
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.sweep.interception.caller_sockets import caller_sockets
print(type(caller_sockets(EventLoop())).__name__)
"""


@pytest.fixture(scope="module")
def python_in_container(engine, several_users):
    """Return a function that runs Python with this checkout and this environment, and returns its output."""
    images.make_python(engine)
    packages = sysconfig.get_path("purelib")
    options = ["--rm", "--user=65534", "--network=none", f"--workdir={ROOT}"]
    # The packages get their own path, because only its owner may enter the `.tox` that they may be in.
    options += [f"--volume={ROOT}:{ROOT}:ro", f"--volume={packages}:/packages:ro"]
    options += [f"--env=PYTHONPATH={ROOT}:/packages", f"{images.REGISTRY}/python:3", "python"]
    return lambda *arguments: engine.output_of("run", *options, *arguments, within_real_s=600)


def test_default_docker_profile_forbids_copying_descriptors(engine, python_in_container):
    expected = {"CopiedSockets", "SuppliedSockets"} if engine.is_podman else {"SuppliedSockets"}
    assert python_in_container("-c", PRINT_CHOSEN_WAY) in expected


def test_interception_tests_pass_in_a_default_container(python_in_container):
    options = ["-q", "-pno:cacheprovider", "--confcutdir=tests/sweep/interception", "-oaddopts="]
    options += ["--import-mode=importlib", "-omarkers=takes_long"]
    output = python_in_container("-m", "pytest", *options, "-k", "not supplied", *TESTS_THAT_NEED_NO_SERVER)
    assert " passed" in output.splitlines()[-1]
