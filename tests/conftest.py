"""pytester runs pytest inside a test; all else that tests need is a fixture of the plugin."""

import gc
import os
import signal
import sys
from collections.abc import Generator, Iterator
from pathlib import Path
from zlib import crc32

import pytest

from tests.plugin.warm_pytest import WarmPytest

pytest_plugins = ["pytester"]

UNDER_LOAD = (
    *("test_etcd_load.py", "test_galera.py", "test_nats_orders.py", "test_postgresql.py"),
    *("test_redis_orders.py", "test_redis_sentinel.py", "test_zookeeper.py"),
)
"""Recipes that take as much of the cores as they get, for a set time: they come first, and share them."""

ONLY_COMPUTE = ("core", "simulation", "checkers")
"""Folders whose tests hardly ever wait."""

BETWEEN_LONG = 3
"""How many other files begin between two long ones."""


def pytest_configure(config: pytest.Config) -> None:
    _keep_compiled_files()
    _hear_ctrl_c()
    _reach_loopback_without_a_proxy()
    _start_doubles_with_this_python()
    if config.pluginmanager.hasplugin("hypothesispytest") and not config.getoption("--hypothesis-profile"):
        _let_examples_take_their_time()
    config.addinivalue_line("markers", "takes_long: its file takes 10 s and more; begins early")
    config.addinivalue_line(
        "markers", "endpoint(*routes): routes this test asks, as `GET /path`; every route has one"
    )


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Order the files so that no core is idle; each worker of `-n` takes the next one.

    Long ones come early, or all would wait for them at the end. They take turns with the others, which come
    in no order of their folders: most of a folder either waits or computes. What only computes comes last.
    """
    marked = {item.path for item in items if item.get_closest_marker("takes_long")}
    paths = sorted({item.path for item in items}, reverse=True)  # those of a search are the longest
    long = [path for path in paths if path in marked]
    last = [path for path in paths if path.parent.name in ONLY_COMPUTE and path not in long]
    others = sorted({*paths} - {*long, *last}, key=lambda path: (crc32(path.name.encode()), path))
    turns = {path: BETWEEN_LONG * place for place, path in enumerate(long)}
    turns |= {path: place for place, path in enumerate([*others, *last])}
    turns |= {path: -1 for path in paths if path.name in UNDER_LOAD}
    items.sort(key=lambda item: (turns[item.path], item.path))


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
