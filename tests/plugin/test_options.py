"""Parsing and validation of command-line options, ini settings and marks."""

import re
from pathlib import Path

import pytest

from cutheal.fixtures.configuration import options
from cutheal.fixtures.configuration.requirement_ids import ALL, parse_requirements
from cutheal.fixtures.configuration.settings import Settings, read_settings
from cutheal.harness.cluster import spec
from tests.doubles.closed_home import closed_home
from tests.messages import says
from tests.plugin.conftest import InnerRun

REFUSED = """
--cutheal-nodes=0             1 20 0
--cutheal-nodes=many          1 20 many
--cutheal-links=iptables      auto toxiproxy embedded iptables
--cutheal-time-scale=fast     0.02 1 fast
--cutheal-time-scale=nan      0.02 1 nan
--cutheal-time-scale=2        0.02 1 2
--cutheal-time-scale=0.01     0.02 1 0.01
--cutheal-seed=-1             0 -1
--cutheal-seed=1e3            0 1e3
--cutheal-trials=             1 10000 nothing
--cutheal-bundles=/dev/null   directory /dev/null
--cutheal-load-json=/         file directory /
--cutheal-program=shop        module:NAME shop
--cutheal-requirements=24     R1 R28 24
--cutheal-requirements=R99    R1 R28 R99
--cutheal-requirements=R9-R4  R9-R4
--cutheal-requirements=R1,,R2 R1 R28 nothing
--cutheal-node-log-level=loud debug info warning error loud
cutheal_nodes=21              1 20 21
cutheal_keep_cluster="maybe"  yes no maybe
cutheal_nodes=5.5             5.5
cutheal_seed=true             yes
"""
"""On the command line and in pyproject.toml, with the values that the refusal has in its order."""

INI_TABLE = "tool.pytest.ini_options"
NATIVE_TABLE = "tool.pytest" if pytest.version_tuple >= (9,) else INI_TABLE


@pytest.mark.parametrize("row", REFUSED.strip().splitlines())
def test_invalid_value_is_rejected_in_one_line(pytester: pytest.Pytester, row: str) -> None:
    setting, *values = row.split()
    if setting.endswith("=true") and NATIVE_TABLE == INI_TABLE:
        pytest.skip("TOML values keep their types only since pytest 9")
    pytester.makepyprojecttoml(f"[{NATIVE_TABLE}]\n" + setting * setting.startswith("cutheal"))
    with pytest.raises(pytest.UsageError) as refusal:
        read(pytester, *[setting] * setting.startswith("--"))
    assert says(str(refusal.value), setting.partition("=")[0], *values)


def test_the_command_line_wins_over_the_ini_file(pytester: pytest.Pytester) -> None:
    pytester.makeini(
        "[pytest]\ncutheal_nodes = 5\ncutheal_time_scale = 0.1\ncutheal_seed = 11\ncutheal_trials = 3\n"
        "cutheal_keep_cluster = yes\ncutheal_bundles = logs\ncutheal_requirements = R1,R2\n"
        "cutheal_node_log_level = debug\ncutheal_links = toxiproxy\ncutheal_program = shop:SHOP\n"
        "cutheal_no_reuse = yes"
    )
    settings = read(pytester, "--nodes=4", "--requirements=R22-R24")
    assert settings == Settings(
        nodes=4,
        program="shop:SHOP",
        links="toxiproxy",
        time_scale=0.1,
        seed=11,
        trials=3,
        keep_cluster=True,
        bundles=pytester.path / "logs",
        requirements=("R22", "R23", "R23b", "R24"),
        reuse=False,
        node_log_level="debug",
    )


@pytest.mark.parametrize(
    ("table", "requirements"), [(NATIVE_TABLE, '["R1", "R3-R4"]'), (INI_TABLE, '"R1,R3-R4"')]
)
def test_toml_settings_accept_native_types_and_strings(
    pytester: pytest.Pytester, table: str, requirements: str
) -> None:
    """Since pytest 9, values in `[tool.pytest]` keep their TOML types."""
    pytester.makepyprojecttoml(
        f"[{table}]\ncutheal_nodes = 5\ncutheal_time_scale = 0.1\ncutheal_keep_cluster = true\n"
        f'cutheal_no_reuse = false\ncutheal_seed = "0"\ncutheal_requirements = {requirements}'
    )
    settings = read(pytester)
    assert (settings.nodes, settings.time_scale, settings.seed) == (5, 0.1, 0)
    assert (settings.keep_cluster, settings.reuse, settings.requirements) == (True, True, ("R1", "R3", "R4"))


def test_inaccessible_home_directory_does_not_abort_the_run(
    pytester: pytest.Pytester, tmp_path: Path
) -> None:
    """A project may keep its bundles below `~`, while HOME belongs to another user.

    pytest receives `~` unexpanded, because the shell expands it only at the start of a word.
    """
    config = pytester.parseconfig("--cutheal-bundles=~/logs", "--cutheal-load-json=~/loads.json")
    with closed_home(tmp_path) as home:
        settings = read_settings(config)
        assert (settings.bundles, settings.load_json) == (home / "logs", home / "loads.json")


def test_existing_file_as_an_option_value_does_not_change_the_rootdir(
    inner: InnerRun, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Before it knows the option, pytest would take the value for a test path and lose the ini file."""
    elsewhere = tmp_path_factory.mktemp("elsewhere")
    figures, logs = elsewhere / "loads.json", elsewhere / "logs"
    figures.touch()
    logs.mkdir()
    is_read = """
        def test_settings_are_read(request):
            assert request.config.getini("cutheal_nodes") == "4"
            assert False, "and the exit code is that of the tests"
        """
    words = ["--load-json", str(figures), "--cutheal-bundles", str(logs), "-n1"]
    result = inner(*words, test=is_read, ini="cutheal_nodes = 4")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines([f"rootdir: {inner.pytester.path}", "*AssertionError: and the exit code*"])


def test_default_settings(pytester: pytest.Pytester) -> None:
    """The defaults are three nodes, a time scale of 0.05, any available backend and a random seed."""
    settings = read(pytester)
    assert (settings.nodes, settings.links, settings.time_scale, settings.trials) == (3, "auto", 0.05, 1)
    assert (settings.keep_cluster, settings.bundles, settings.requirements) == (False, None, None)
    assert settings.seed != read(pytester).seed


def test_option_limits_match_those_of_the_harness() -> None:
    """The plugin repeats the limits because it must not import the harness early."""
    assert (options.TIME_SCALE_MIN, options.SPEED_MAX) == (spec.TIME_SCALE_MIN, spec.SPEED_MAX)
    assert float(options.TIME_SCALE.default) == spec.TIME_SCALE_DEFAULT
    assert spec.ClusterSpec(nodes=options.NODES_MAX).nodes == options.NODES_MAX
    with pytest.raises(spec.BadSpec):
        spec.ClusterSpec(nodes=options.NODES_MAX + 1)


def test_requirements_are_numbered_from_r1_to_r28() -> None:
    """R23b follows R23, and a range includes everything between its ends."""
    assert (len(ALL), ALL[0], ALL[-1]) == (29, "R1", "R28")
    assert parse_requirements("all") == ALL
    assert parse_requirements("R24, R2,R21 - R23b") == ("R2", "R21", "R22", "R23", "R23b", "R24")


def test_invalid_option_is_shown_as_a_usage_error(fake_run: InnerRun) -> None:
    result = fake_run("--time-scale=0.001", test="def test_a(): pass")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    assert says(result.stderr.lines[0], "ERROR", "--cutheal-time-scale", "0.02", "0.001")
    result.stdout.no_fnmatch_line("*test_a*")


def read(pytester: pytest.Pytester, *arguments: str) -> Settings:
    return read_settings(pytester.parseconfig(*arguments, str(Path("nothing.py"))))


def test_every_registered_plugin_is_hashable(pytester: pytest.Pytester) -> None:
    """Some pytest releases, such as 9.0, keep plugins in a set. An unhashable one would abort every run."""
    config = pytester.parseconfigure("--keep-cluster", "--requirements=R22")
    parts = [
        part
        for part in config.pluginmanager.get_plugins()
        if type(part).__module__.startswith("cutheal.fixtures")
    ]
    assert len(parts) >= 7
    assert len(set(parts)) == len(parts)


# Marks such as `cluster` and `nemesis`: judged on tests that use our fixtures, and on no others.

OF_THE_PROJECT = """
@pytest.mark.cluster("staging")
@pytest.mark.load("heavy", spread=True)
@pytest.mark.requirement(["SHOP-12"], until=2027)
@pytest.mark.nemesis("the landlord")
def test_without(): pass

@pytest.fixture
def cluster(request): return request.node.get_closest_marker("cluster").args[0]

@pytest.mark.cluster("staging", region="eu")
def test_with_a_fixture_of_the_same_name(cluster): assert cluster == "staging"
"""


OURS = """
import pytest

@pytest.fixture
def cluster(cluster): return cluster.nodes

@pytest.mark.cluster(nodes=2)
def test_extended(cluster): assert len(cluster) == 2
"""
"""As pytest has it: a fixture extends the one of the same name."""


def test_same_named_marks_on_other_tests_are_not_validated(fake_run: InnerRun) -> None:
    """This also holds beside tests that use cutheal, and with strict markers."""
    fake_run.pytester.makepyfile(test_ours=OURS)
    result = fake_run("--strict-markers", test=OF_THE_PROJECT)
    result.assert_outcomes(passed=3)


def test_invalid_mark_fails_only_its_test_with_one_line(fake_run: InnerRun) -> None:
    """The error names the mark, the expected value and the given one. No cluster starts for the test.

    An `xfail` mark does not hide the error.
    """
    wrong = {
        "cluster(node=5)": ["cluster", "nodes", "node=5"],
        "cluster(5)": ["cluster", "nodes", "5"],
        "cluster(nodes=0)": ["cluster", "nodes", "1", "20", "0"],
        "cluster(grow_to='9')": ["cluster", "grow_to", "3", "20", "'9'"],
        "cluster(time_scale=0.01)": ["cluster", "time_scale", "0.02", "1", "0.01"],
        "cluster(config=3)": ["cluster", "config", "dict", "3"],
        "cluster(cp='raft')": ["cluster", "cp", "True", "False", "'raft'"],
        "cluster(program='redis')": ["cluster", "program", "'redis'"],
        "load(rate_per_s=5)": ["load", "rate_per_real_s", "rate_per_s=5"],
        "load(clients=0)": ["load", "clients"],
        "load('ask')": ["load", "function", "'ask'"],
        "load(spread=True)": ["load", "spread=True"],
        "load(len, spread=1.5)": ["load", "spread", "True", "False", "1.5"],
        "requirement('R99')": ["requirement", "R1", "R28", "'R99'"],
        "requirement()": ["requirement", "R1", "R28", "nothing"],
        "nemesis(for_s=-1)": ["nemesis", "for_s"],
        "nemesis(faults=['fire'])": ["nemesis", "fire"],
        "nemesis(7)": ["nemesis", "seed"],
    }
    tests = [f"@pytest.mark.{mark}\ndef test_{n}(cluster): pass\n" for n, mark in enumerate(wrong)]
    tests[0] = f"@pytest.mark.xfail\n{tests[0]}"
    result = fake_run("-n1", test="\n".join([*tests, "def test_right(cluster): pass"]))
    result.assert_outcomes(passed=1, errors=len(wrong))
    one_line = r"ERROR at setup of test_\d+ _+\n(?:\[gw\d\].*\n)?(.*)\n(?=[_=]{9})"
    assert len(lines := re.findall(one_line, result.stdout.str())) == len(wrong)
    assert [values for values in wrong.values() if not any(says(line, *values) for line in lines)] == []
    assert [note for note in fake_run.notes if note.startswith("cluster of")] == [
        "cluster of test_inner.py::test_right: nodes=3 profile=documented config={}"
    ]


# A project's own option `--nodes` is the project's, wherever it is defined; without one it is ours.

OWN = """
def pytest_addoption(parser):
    parser.addoption("--nodes", default="2")
"""


def nodes_of(config: pytest.Config) -> dict[str, object]:
    names = ("--nodes", "--cutheal-nodes")
    return {name: config.getoption(name) for name in names} | {"ours": read_settings(config).nodes}


@pytest.mark.parametrize("given", ["--nodes 5", "--nodes=5", "addopts", "environment", "file"])
def test_short_option_name_yields_to_a_conftest(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, given: str
) -> None:
    """This holds however the option reaches pytest. The long name keeps working."""
    words = given.split()
    match given:
        case "addopts":
            pytester.makeini("[pytest]\naddopts = --nodes 5")
            words = []
        case "environment":
            monkeypatch.setenv("PYTEST_ADDOPTS", "--nodes 5")
            words = []
        case "file":
            pytester.makefile(".txt", words="--nodes\n5")
            words = ["@words.txt"]
    alone = nodes_of(pytester.parseconfig(*words))
    pytester.makeconftest(OWN)
    beside = nodes_of(pytester.parseconfig(*words, "--cutheal-nodes=4"))
    assert alone == {"--nodes": "5", "--cutheal-nodes": "5", "ours": 5}
    assert beside == {"--nodes": "5", "--cutheal-nodes": "4", "ours": 4}


@pytest.mark.parametrize("loaded", ["before ours", "after ours", "as an entry point"])
def test_an_option_of_another_plugin_wins_too(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, loaded: str
) -> None:
    pytester.makepyfile(shop_options=OWN)
    pytester.syspathinsert()
    early = ["-p", "shop_options"] if loaded == "before ours" else []
    if loaded == "after ours":
        monkeypatch.setenv("PYTEST_PLUGINS", "shop_options")
    if loaded == "as an entry point":
        installed(pytester.path, "shop_options")
    seen = nodes_of(pytester.parseconfig(*early, "--nodes", "5", "--cutheal-nodes=4"))
    assert seen == {"--nodes": "5", "--cutheal-nodes": "4", "ours": 4}


def test_workers_receive_the_option_of_the_project(inner: InnerRun) -> None:
    inner.pytester.makeconftest(OWN)
    own = """
        def test_own(request):
            config = request.config
            assert config.getoption("--nodes") == config.getoption("nodes") == "5"
            assert config.getoption("--cutheal-nodes") == "4"
        """
    inner("-n1", "--nodes", "5", "--cutheal-nodes=4", test=own).assert_outcomes(passed=1)


def test_late_conftest_can_define_a_short_option_name(inner: InnerRun) -> None:
    """It gets its default, because pytest has already parsed the command line.

    The value on the command line goes to cutheal, in workers too.
    """
    late = inner.pytester.path / "shop" / "unit"
    late.mkdir(parents=True)
    (late / "conftest.py").write_text(OWN, encoding="utf-8")
    own = """
from cutheal.fixtures.configuration.settings import SETTINGS

def test_late(request):
    assert request.config.getoption("--nodes") == "2"
    assert request.config.getoption("--cutheal-nodes") == "5"
    assert request.config.stash[SETTINGS].nodes == 5
"""
    (late / "test_late.py").write_text(own, encoding="utf-8")
    inner("-n1", "--nodes", "5").assert_outcomes(passed=1)


@pytest.mark.parametrize("words", [["--nodes", "5"], ["--bundles", "logs"], ["--requirements", "R9"]])
def test_option_value_is_not_taken_for_a_test_path(pytester: pytest.Pytester, words: list[str]) -> None:
    """Without a path, pytest loads the conftest files in `testpaths`, which may define options."""
    pytester.mkdir("logs")
    shop = "def pytest_addoption(parser): parser.addoption('--shop')"
    (pytester.mkdir("checks") / "conftest.py").write_text(shop, encoding="utf-8")
    pytester.makeini("[pytest]\ntestpaths = checks")
    config = pytester.parseconfig(*words, "--shop=open")
    assert (config.args, config.getoption("--shop")) == (["checks"], "open")


def test_path_after_a_project_flag_is_still_a_test_path(pytester: pytest.Pytester) -> None:
    """The conftest at that path defines the flag."""
    flag = "def pytest_addoption(parser): parser.addoption('--links', action='store_true')"
    (pytester.mkdir("docs") / "conftest.py").write_text(flag, encoding="utf-8")
    config = pytester.parseconfig("--links", "docs")
    assert (config.args, config.getoption("--links")) == (["docs"], True)


def installed(directory: Path, module: str) -> None:
    """Register a module of this directory as the pytest plugin of an installed distribution."""
    metadata = directory / f"{module}-1.0.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {module}\nVersion: 1.0\n")
    (metadata / "entry_points.txt").write_text(f"[pytest11]\n{module} = {module}\n")


@pytest.mark.parametrize("name", ["deterministic", "exact"])
def test_deterministic_runs_are_selected_by_either_name(pytester: pytest.Pytester, name: str) -> None:
    for word in (f"--cutheal-{name}=7", f"--{name}=7"):
        config = pytester.parseconfig(word)
        assert (read_settings(config).deterministic_seed, read_settings(config).seed) == (7, 7)
        assert config.getoption("--cutheal-exact") == config.getoption("cutheal_exact") == "7"
    pytester.makeini(f"[pytest]\ncutheal_{name} = 8")
    assert read(pytester).deterministic_seed == 8


def test_help_hides_old_names_and_separates_development_options(pytester: pytest.Pytester) -> None:
    text = pytester.runpytest_inprocess("--help").stdout.str()
    [for_users] = re.findall(r"\(cutheal\):\n(.*?)\n\n", text, re.DOTALL)
    assert "--cutheal-deterministic" in for_users
    assert "--cutheal-requirements" not in for_users
    assert "--cutheal-requirements" in text
    assert "--cutheal-exact" not in text
