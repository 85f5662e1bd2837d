"""The `cluster` and `cluster_factory` fixtures, and the `cluster` mark."""

import pytest

from tests.plugin.conftest import InnerRun

SESSION = "session worker=main links=auto time_scale=0.05 seed=7 node_log_level=info keep=False"


def test_default_cluster_has_three_nodes_and_is_cleaned_up(fake_run: InnerRun) -> None:
    result = fake_run(
        *("--cluster-seed=7", "-p", "no:xdist"),
        test="""
        def test_without(): pass
        def test_one(cluster): assert len(cluster.nodes) == 3
        def test_two(cluster): assert len(cluster.nodes) == 3
        """,
    )
    result.assert_outcomes(passed=3)
    one, two = "test_inner.py::test_one", "test_inner.py::test_two"
    assert fake_run.notes == [
        SESSION,
        f"cluster of {one}: nodes=3 profile=documented config={{}}",
        f"kept cluster of {one}",
        f"closed cluster of {one}",
        f"cluster of {two}: nodes=3 profile=documented config={{}}",
        f"closed cluster of {two}",
        "session closed",
    ]


def test_closest_cluster_mark_wins(fake_run: InnerRun) -> None:
    """Marks are merged. A parameter overrides its function, which overrides its module and `--nodes`."""
    result = fake_run(
        "--nodes=4",
        test="""
        pytestmark = pytest.mark.cluster(profile="corrected", config={"timings.verify_s": 10})
        @pytest.mark.cluster(nodes=5)
        @pytest.mark.parametrize("n", [5, pytest.param(1, marks=pytest.mark.cluster(nodes=1))])
        def test_as_many(cluster, n): assert len(cluster.nodes) == n
        @pytest.mark.cluster(profile="documented")
        def test_default(cluster): assert len(cluster.nodes) == 4
        """,
    )
    result.assert_outcomes(passed=3)
    made = [note.split(": ", 1)[1] for note in fake_run.notes if note.startswith("cluster of")]
    assert made == [
        "nodes=5 profile=corrected config={'timings.verify_s': 10}",
        "nodes=1 profile=corrected config={'timings.verify_s': 10}",
        "nodes=4 profile=documented config={'timings.verify_s': 10}",
    ]


def test_factories_close_at_the_end_of_their_scope(fake_run: InnerRun) -> None:
    result = fake_run(
        test="""
        def test_one(cluster_factory, cluster_factory_module, cluster_factory_session):
            cluster_factory(nodes=1); cluster_factory(nodes=2)
            cluster_factory_module(nodes=3)
            cluster_factory_session(nodes=4)
        def test_two(cluster_factory_module, cluster): pass
        """
    )
    result.assert_outcomes(passed=2)
    one, two = "test_inner.py::test_one", "test_inner.py::test_two"
    assert [note for note in fake_run.notes if note.startswith("closed")] == [
        f"closed cluster of {one}",
        f"closed cluster of {one}",
        f"closed cluster of {two}",
        "closed cluster of test_inner.py",
        "closed cluster of the whole session",
    ]


def test_waiting_for_slots_is_reported(fake_run: InnerRun) -> None:
    test = """
        @pytest.fixture
        def crowded():
            from cutheal.harness.cluster.session import FAKE
            FAKE.waits = "waiting for 3 of 4 slots, held by gw0"
        def test_waits(crowded, cluster): pass
        """
    told = (
        "cutheal: tests that waited for slots: 1, first test_inner.py::test_waits: waiting for 3 of 4 slots*"
    )
    fake_run(test=test).stdout.fnmatch_lines([told])
    fake_run("-n1").stdout.fnmatch_lines([told])


# Programs by mark, option and ini setting.


SHOP = """
from cutheal.harness.programs import ForeignProgram, Wsgi

def make_app(node):
    def app(environ, start_response):
        start_response("200 OK", [("Content-Type", "text/plain")])
        return [node.name.encode()]
    return app

def fails(node):
    raise ValueError("no configuration file")

SHOP = ForeignProgram(Wsgi(make_app), digest=lambda api: "same")
BROKEN = ForeignProgram(Wsgi(fails))
"""

ASKS = """
    def test_it(cluster):
        assert [node.api.get("/").text for node in cluster.nodes] == ["s1", "s2"]
        cluster.wait_converged(within_s=10)
"""


def test_program_ini_setting_reaches_the_workers(inner: InnerRun, pytester: pytest.Pytester) -> None:
    pytester.makepyfile(shop=SHOP)
    done = inner("-n", "1", test=ASKS, ini="cutheal_program = shop:SHOP\ncutheal_nodes = 2")
    done.assert_outcomes(passed=1)


def test_program_option_can_name_a_program_for_each_node(inner: InnerRun, pytester: pytest.Pytester) -> None:
    pytester.makepyfile(shop=SHOP + 'NODES = {"web": SHOP, "api": SHOP}')
    test = 'def test_it(cluster): assert [node.api.get("/").text for node in cluster.nodes] == ["web", "api"]'
    inner("--cutheal-program=shop:NODES", test=test).assert_outcomes(passed=1)


@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("shop.py:DEV_NULL", ["DEV_NULL"]),
        ("shop.py:make_app", ["shop.py:make_app", "function make_app"]),
        ("nowhere:SHOP", ["nowhere"]),
        ("wrong.py:SHOP", ["wrong.py:SHOP", "ModuleNotFoundError", "nothing_of_that_name"]),
    ],
)
def test_program_that_cannot_be_loaded_is_reported(
    fake_run: InnerRun, pytester: pytest.Pytester, name: str, values: list[str]
) -> None:
    pytester.makepyfile(shop=SHOP, wrong="import nothing_of_that_name")
    done = fake_run("--program", name, test=ASKS)
    done.stdout.fnmatch_lines([f"--cutheal-program: *{'*'.join(values)}*"])
    done.stdout.no_fnmatch_line("*Traceback*")


def test_speed_in_a_mark_applies_to_the_configured_program(
    fake_run: InnerRun, pytester: pytest.Pytester
) -> None:
    """The mark is validated against that program, not nodecore. The program must use namespaces."""
    programs = """
from cutheal import Command, ForeignProgram
FAST = ForeignProgram(Command(["shop"], own_host=True, port=80))
SLOW = ForeignProgram(Command(["shop", "{port}"]))
"""
    pytester.makepyfile(shop=programs)
    test = "@pytest.mark.cluster(speed=10)\ndef test_it(cluster): pass"
    fake_run("--program", "shop.py:FAST", test=test).assert_outcomes(passed=1)
    fake_run("--program", "shop.py:SLOW", test=test).stdout.fnmatch_lines(["*speed=10: *netns=True*shop*"])


def test_startup_crash_shows_the_program_output_without_a_traceback(
    inner: InnerRun, pytester: pytest.Pytester
) -> None:
    """No user code runs in the fixture, so a traceback would show only cutheal's frames."""
    pytester.makepyfile(shop=SHOP)
    done = inner("--program", "shop.py:BROKEN", test=ASKS)
    done.assert_outcomes(errors=1)
    done.stdout.fnmatch_lines(
        [
            "*a node exited unexpectedly: s* exited with status 1: ValueError: no configuration file",
            "*in fails*",
            '*raise ValueError("no configuration file")',
        ]
    )
    assert not [line for line in done.outlines if "harness/" in line or "fixtures/" in line]
