"""The code that is mutated, and the tests that should notice."""

from msgspec import Struct

from tests.suites import QUICK


class Suite(Struct, frozen=True):
    """Tests that run in one pytest process."""

    name: str
    paths: tuple[str, ...]
    options: tuple[str, ...] = ()
    is_traced: bool = True
    """Whether the baseline records each test's lines. Lines that run in child processes are not recorded."""
    is_deterministic: bool = False
    """Whether a failed test counts as a kill without being repeated."""
    min_timeout_s: float = 10.0
    """The least time that each test gets."""


class Target(Struct, frozen=True):
    """Glob patterns of source files, and their suites from the cheapest to the most expensive."""

    sources: tuple[str, ...]
    suites: tuple[Suite, ...]


TOXIPROXY = ("--links", "toxiproxy")
PROGRAM = Suite("program", ("tests/nodecore_program",), TOXIPROXY, is_traced=False, min_timeout_s=30)
INTEGRATION = Suite(
    "integration", ("tests/integration",), ("-n", "4", *TOXIPROXY), is_traced=False, min_timeout_s=120
)

NODECORE = Target(
    sources=(
        "nodecore/core/client_handler.py",
        "nodecore/core/digests.py",
        "nodecore/core/distro/*.py",
        "nodecore/core/health_replication.py",
        "nodecore/core/hybrid_clock.py",
        "nodecore/core/member*.py",
        "nodecore/core/model/versioned_list.py",
        "nodecore/core/naming/*.py",
        "nodecore/core/peer_handler.py",
        "nodecore/core/persistent/*.py",
        "nodecore/core/raft/*.py",
        "nodecore/core/replica.py",
        "nodecore/raft/*.py",
        "nodecore/runtime/driver.py",
        "nodecore/runtime/*lookup*.py",
        "nodecore/runtime/peer_*.py",
        "nodecore/runtime/wire/datum_codec.py",
        "nodecore/runtime/wire/peer_*.py",
        "nodecore/web/application.py",
        "nodecore/consistency/distro.py",
        "nodecore/consistency/service*.py",
        "nodecore/web/client_api.py",
        "nodecore/web/peer_api.py",
    ),
    suites=(
        Suite("core", ("tests/nodecore/core",), is_deterministic=True),
        Suite("runtime", ("tests/nodecore/runtime",), TOXIPROXY),
        Suite("simulation", ("tests/nodecore/simulation",), is_traced=False),
        PROGRAM,
        INTEGRATION,
    ),
)


def quick_tests_in(*directories: str) -> tuple[str, ...]:
    """Return a part of the quick suite."""
    return tuple(path for path in QUICK if path.startswith(directories))


# These are about the mutated code too, but are not in the quick suite.
CLUSTER_TESTS = tuple(
    f"tests/cluster/{name}.py"
    for name in ("test_injecting_faults", "test_stalls", "test_teardown_errors", "nodes/test_crashes")
)
FIXTURE_TESTS = tuple(
    f"tests/fixtures/test_{name}.py"
    for name in ("failures", "fixtures", "headlines", "idle_proxy_cuts", "own_nodes", "reuse", "watch")
)

HARNESS = Target(
    sources=(
        "harness/cluster/waiting/*.py",
        "harness/machine/waits/*.py",
        "harness/network/proxies/verification/*.py",
    ),
    suites=(
        Suite("waits", quick_tests_in("tests/cluster", "tests/machine"), TOXIPROXY),
        Suite("proxies", ("tests/faults", "tests/network/proxies"), TOXIPROXY),
        Suite("clusters", CLUSTER_TESTS, TOXIPROXY),
        Suite("fixtures", FIXTURE_TESTS, TOXIPROXY, is_traced=False, min_timeout_s=30),
        PROGRAM,
        INTEGRATION,
    ),
)

TARGETS = {"nodecore": NODECORE, "harness": HARNESS}
