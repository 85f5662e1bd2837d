"""pytester runs pytest inside a test; all else that tests need is a fixture of the plugin."""

import gc
import os
import signal
import sys
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.plugin.warm_pytest import WarmPytest

pytest_plugins = ["pytester"]

TAKE_LONG = (
    *("test_etcd_load.py", "test_galera.py", "test_nats.py", "test_nats_orders.py"),
    *("test_redis_orders.py", "test_redis_sentinel.py", "test_serf.py"),
)
"""Recipes for users to copy, in which no mark of ours can stand."""

ONLY_COMPUTE = ("runtime", "simulation", "checkers", "core")
"""Folders whose tests hardly ever wait, those with the shortest files last."""


def pytest_configure(config: pytest.Config) -> None:
    _keep_compiled_files()
    _hear_ctrl_c()
    _reach_loopback_without_a_proxy()
    _start_doubles_with_this_python()
    has_hypothesis = config.pluginmanager.hasplugin("hypothesispytest")
    only_deals = config.getoption("dist") != "no" and bool(config.getoption("tx"))  # all workers wait for it
    if has_hypothesis and not only_deals and not config.getoption("--hypothesis-profile"):
        _let_examples_take_their_time()
    config.addinivalue_line("markers", "takes_long: its file takes 10 s and more; begins early")
    config.addinivalue_line(
        "markers", "endpoint(*routes): routes this test asks, as `GET /path`; every route has one"
    )


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Begin with the files that take long, and end with those that only compute; workers take one each.

    A test that waits at the end leaves the cores idle, and a long one has all others wait for it.
    """
    long = {item.path for item in items if item.get_closest_marker("takes_long")}

    def turn(item: pytest.Item) -> tuple[int, Path]:
        folder = item.path.parent.name
        if item.path in long or item.path.name in TAKE_LONG:
            return -1, item.path
        return ONLY_COMPUTE.index(folder) + 1 if folder in ONLY_COMPUTE else 0, item.path

    items.sort(key=turn)  # whatever `_begin_elsewhere` did


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """What is collected lives to the end: not to be looked through in any garbage collection."""
    _begin_elsewhere(session.config)
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()
        gc.freeze()
        gc.set_threshold(20_000)  # simulations and parsers make millions of objects that need no collector


@pytest.fixture(scope="session")
def warm_pytest() -> Iterator[WarmPytest]:
    """What inner runs of pytest are forked from."""
    with WarmPytest() as warm:
        yield warm


def _begin_elsewhere(config: pytest.Config) -> None:
    """Have each worker of `-n` collect the folders of the whole suite from another one on.

    In a new clone nothing is compiled yet, and all workers would compile the same files at the same time.
    """
    worker = getattr(config, "workerinput", None)
    if worker is None or config.args != config.getini("testpaths"):
        return
    here = Path(__file__).parent
    folders = [file.parent for file in here.glob("*/__init__.py")]
    places = sorted(map(str, [*folders, *here.glob("test_*.py"), here.parent / "examples"]))
    begin = len(places) * int(worker["workerid"].removeprefix("gw")) // worker["workercount"]
    config.args = places[begin:] + places[:begin]


def _keep_compiled_files() -> None:
    """Hundreds of tests start pytest or nodes: in images that forbid it, each would compile all of it."""
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False


def _hear_ctrl_c() -> None:
    """A script that starts the suite with `&` has it ignored, also by all that tests end in this way."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _reach_loopback_without_a_proxy() -> None:
    """Clients of others that tests drive, and curl, heed the proxy of a company's network."""
    for name in ("no_proxy", "NO_PROXY"):
        os.environ[name] = ",".join(filter(None, [os.environ.get(name), "127.0.0.1", "localhost"]))


def _start_doubles_with_this_python() -> None:
    """`deaf_toxiproxy` is started as a program, and needs the libraries of this environment."""
    os.environ["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])


def _let_examples_take_their_time() -> None:
    """How long drawing and running an example takes is the machine's doing: no reason for a test to fail.

    Half as many as usual are tried: `python -m tests.fuzz` is there for thousands.
    """
    from hypothesis import HealthCheck, settings  # noqa: PLC0415 - runs without it are spared a second

    patient = {"deadline": None, "suppress_health_check": [HealthCheck.too_slow]}
    settings.register_profile("suite", max_examples=50, **patient)
    settings.load_profile("suite")
