"""Configuration for the whole suite: its environment, its marks, and the order of its files."""

import gc
import os
import signal
import sys
from collections.abc import Generator, Iterator
from pathlib import Path
from socketserver import BaseServer
from zlib import crc32

import pytest

# pytester unloads what a test has imported first, and a second copy of requests rejects its own cookie jars.
import requests  # noqa: F401

from tests import idle_faults, inconclusive, linux_only, quiet_summary, skip_policy, slow_examples
from tests.fixtures.warm_pytest import WarmPytest

pytest_plugins = ["pytester"]

LOAD_EXAMPLES = (
    "test_etcd_load.py",
    "test_galera.py",
    "test_nats_upgrade.py",
    "test_postgresql.py",
    "test_redis_orders.py",
    "test_redis_sentinel.py",
    "test_zookeeper.py",
)
"""Examples that use all available CPU time for a fixed duration. Starting them together saves time."""

CPU_BOUND_DIRECTORIES = ("core", "simulation", "checkers")
"""Directories whose tests almost never wait."""

LONG_FILE_SPACING = 3
"""How many other files start between two long ones."""


def pytest_configure(config: pytest.Config) -> None:
    _enable_bytecode_cache()
    _restore_sigint()
    _bypass_proxy_for_loopback()
    _put_this_python_on_path()
    _silence_client_disconnects()
    skip_policy.install(config)
    config.pluginmanager.register(quiet_summary)
    config.pluginmanager.register(idle_faults)
    config.pluginmanager.register(inconclusive)
    config.pluginmanager.register(linux_only)
    config.pluginmanager.register(slow_examples)
    if config.pluginmanager.hasplugin("hypothesispytest") and not config.getoption("--hypothesis-profile"):
        _load_hypothesis_profile()
    config.addinivalue_line("markers", "takes_long: its file takes 10 s or more, so it is scheduled early")
    config.addinivalue_line(
        "markers", "endpoint(*routes): the nodecore routes that the test covers, such as `GET /path`"
    )


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Order the files to keep all CPUs busy. Each xdist worker takes the next file when it is free.

    Long files start early, so that the run does not end by waiting for them. They are interleaved with the
    others, which are shuffled because the files of one directory tend to either all wait or all compute.
    CPU-bound files come last.
    """
    marked = {item.path for item in items if item.get_closest_marker("takes_long")}
    paths = sorted(
        {item.path for item in items}, reverse=True
    )  # puts tests/search, the longest, near the front
    long = [path for path in paths if path in marked]
    last = [path for path in paths if path.parent.name in CPU_BOUND_DIRECTORIES and path not in long]
    others = sorted({*paths} - {*long, *last}, key=lambda path: (crc32(path.name.encode()), path))
    ranks = {path: LONG_FILE_SPACING * position for position, path in enumerate(long)}
    ranks |= {path: position for position, path in enumerate([*others, *last])}
    ranks |= {path: -1 for path in paths if path.name in LOAD_EXAMPLES}
    items.sort(key=lambda item: (ranks[item.path], item.path))


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """Exclude collected objects from garbage collection, because they live until the run ends."""
    _stagger_collection(session.config)
    # Hypothesis asks `gc` what refers to its own generator, and `gc` does not search frozen objects.
    session.config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed")
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()
        gc.freeze()
        gc.set_threshold(20_000)  # simulations and parsers allocate millions of acyclic objects


@pytest.fixture(scope="session")
def warm_pytest() -> Iterator[WarmPytest]:
    """The fork server for nested pytest runs."""
    with WarmPytest() as warm:
        yield warm


def _stagger_collection(config: pytest.Config) -> None:
    """Make each xdist worker start its collection in a different directory.

    A fresh clone has no bytecode yet, and otherwise all workers would compile the same files at once.
    """
    worker = getattr(config, "workerinput", None)
    if worker is None or not all(Path(argument).is_dir() for argument in config.args):
        return
    start = len(config.args) * int(worker["workerid"].removeprefix("gw")) // worker["workercount"]
    config.args = config.args[start:] + config.args[:start]


def _enable_bytecode_cache() -> None:
    """Hundreds of tests start a Python process, and each would otherwise compile every module again."""
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False


def _restore_sigint() -> None:
    """A shell ignores SIGINT in background jobs. Child processes inherit that, and tests interrupt them."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _bypass_proxy_for_loopback() -> None:
    """Third-party clients and curl would otherwise send loopback requests to a configured HTTP proxy."""
    for name in ("no_proxy", "NO_PROXY"):
        os.environ[name] = ",".join(filter(None, [os.environ.get(name), "127.0.0.1", "localhost"]))


def _put_this_python_on_path() -> None:
    """Test doubles that run as executables need the libraries of this environment."""
    os.environ["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])


def _silence_client_disconnects() -> None:
    """Keep the servers that tests start from printing a traceback when a client has gone away.

    Clients time out and disconnect by design here. A handler thread can notice that after its test has ended,
    when pytest no longer captures output. Other errors, and cutheal's own servers, are not affected.
    """
    print_traceback = BaseServer.handle_error

    def handle_error(server: BaseServer, request: object, client_address: object) -> None:
        handler_module = getattr(server.RequestHandlerClass, "__module__", "")
        is_product_server = handler_module.startswith("cutheal.")
        if is_product_server or not isinstance(sys.exception(), ConnectionError):
            print_traceback(server, request, client_address)

    BaseServer.handle_error = handle_error


def _load_hypothesis_profile() -> None:
    """Turn off deadlines in Hypothesis, because a slow machine must not fail a test.

    The suite tries half the usual number of examples. `python -m tests.nodecore.fuzz` tries thousands.
    """
    from hypothesis import HealthCheck, settings  # noqa: PLC0415 - the import takes a second, and not every run needs it

    no_deadlines = {"deadline": None, "suppress_health_check": [HealthCheck.too_slow]}
    settings.register_profile("suite", max_examples=50, **no_deadlines)
    settings.load_profile("suite")
