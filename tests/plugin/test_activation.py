"""The plugin has no effect on a project until that project uses it, and then all of it works."""

import json
import re
import sys

import pytest

from tests.plugin.conftest import InnerRun

OBSERVE = """
import json, pathlib, signal

def test_observe():
    handler = signal.getsignal(signal.SIGINT)
    workers = os.environ["PYTEST_XDIST_WORKER_COUNT"]
    pathlib.Path("observed").write_text(json.dumps([workers, getattr(handler, "__qualname__", handler)]))
"""

CHOOSE_WORKERS = "def pytest_xdist_auto_num_workers(config):\n    return {}\n"


def observed(inner: InnerRun, *arguments: str, ini: str = "") -> list[str]:
    """Return the number of workers and the SIGINT handler of one of them."""
    inner(*arguments, test=OBSERVE, ini=ini).assert_outcomes(passed=1)
    return json.loads((inner.pytester.path / "observed").read_text())


def test_workers_and_their_sigint_handler_are_as_without_the_plugin(inner: InnerRun) -> None:
    assert observed(inner, "-n", "auto") == observed(inner, "-n", "auto", "-p", "no:cutheal")


@pytest.mark.parametrize("arguments", [[], ["--cutheal-nodes=20"]])
def test_a_conftest_chooses_the_number_of_workers(inner: InnerRun, arguments: list[str]) -> None:
    inner.pytester.makeconftest(CHOOSE_WORKERS.format(3))
    assert observed(inner, "-n", "auto", *arguments)[0] == "3"


@pytest.mark.skipif(pytest.version_tuple < (8, 4), reason="`pythonpath` does not apply to `-p`")
def test_a_plugin_that_is_loaded_earlier_chooses_the_number_of_workers(inner: InnerRun) -> None:
    inner.pytester.makepyfile(sizing=CHOOSE_WORKERS.format(2))
    assert observed(inner, "-p", "sizing", "-n", "auto", "--cutheal-nodes=20", ini="pythonpath = .")[0] == "2"


def test_an_ini_setting_sizes_the_workers_and_installs_the_handler(inner: InnerRun) -> None:
    inner.pytester.makeconftest(CHOOSE_WORKERS.format(None))
    workers, handler = observed(inner, "-n", "auto", ini="cutheal_nodes = 20\ncutheal_time_scale = 0.02")
    assert (workers, handler) == ("1", "WorkerInterruptHandler._on_interrupt")


@pytest.mark.parametrize("arguments", [[], ["-n1"]])
def test_nothing_is_printed_if_no_selected_test_uses_a_fixture(inner: InnerRun, arguments: list[str]) -> None:
    result = inner("-k", "plain", *arguments, test="def test_plain(): pass\ndef test_other(cluster): pass")
    result.assert_outcomes(passed=1)
    result.stdout.no_fnmatch_line("cutheal:*")


def test_an_unused_plugin_imports_only_its_declarations(inner: InnerRun) -> None:
    inner.prepare(
        test="""
        import sys
        def test_modules():
            loaded = {name for name in sys.modules if name.startswith("cutheal.")}
            assert "cutheal.fixtures.plugin" in loaded
            assert not loaded & {"cutheal.harness", "cutheal.fixtures.configuration.settings"}
        """
    )
    inner.pytester.run(sys.executable, "-m", "pytest").assert_outcomes(passed=1)


USES = {
    "argument": "def test_a(cluster): assert False",
    "in the test": "def test_a(request): request.getfixturevalue('cluster'); assert False",
    "in a fixture": "@pytest.fixture\ndef db(request): request.getfixturevalue('cluster')\n"
    "def test_a(db): assert False",
}


@pytest.mark.parametrize("arguments", [[], ["-n1"]])
@pytest.mark.parametrize("use", USES)
def test_first_use_prints_the_seed_once_and_reports_failures(
    fake_run: InnerRun, use: str, arguments: list[str]
) -> None:
    result = fake_run(*arguments, test=USES[use])
    result.assert_outcomes(failed=1)
    [seed] = re.findall(r"^cutheal: links .* seed (\d+)", result.stdout.str(), re.MULTILINE)
    assert any(f"seed={seed} " in note for note in fake_run.notes)
    result.stdout.fnmatch_lines([f"* --cutheal-seed {seed} *", "cutheal: *index.html"])


def test_in_process_runs_of_pytester_can_each_activate_the_plugin(fake_run: InnerRun) -> None:
    """The outer run never activates the plugin, so pytester unloads its modules after each inner run."""
    fake_run.prepare(
        test="""
        pytest_plugins = ["pytester"]
        def test_twice(pytester):
            pytester.makepyfile("def test_a(): pass")
            for _ in range(2):
                pytester.runpytest_inprocess("--cutheal-links=embedded", *DISABLED).assert_outcomes(passed=1)
        DISABLED = ["-pno:hypothesispytest", "-pno:anyio"]
        """
    )
    fake_run.pytester.run(sys.executable, "-m", "pytest").assert_outcomes(passed=1)
