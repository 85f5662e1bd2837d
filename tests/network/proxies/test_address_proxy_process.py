"""The harness handles an address proxy process that is stalled or dead."""

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from cutheal.harness.machine.control_channel import RESPONSE_TIMEOUT_S
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.network.proxies.advertised.address_proxy_process import AddressProxyProcess
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied

EXIT_TIMEOUT_S = 60.0


@pytest.fixture
def proxy(tmp_path: Path) -> Iterator[AddressProxyProcess]:
    with Launcher.start(tmp_path / "run") as launcher, Reservations() as ports:
        yield AddressProxyProcess(launcher, ports.reserve(1)[0], tmp_path, dict)


def test_a_stalled_process_is_waited_for(proxy: AddressProxyProcess) -> None:
    """Its report is part of the verification, so it gets more time than other helper processes."""
    proxy.process.pause()
    resumed = threading.Timer(RESPONSE_TIMEOUT_S + 0.5, proxy.process.wake)
    resumed.start()
    assert proxy.sync_cuts([], {}) == ()
    resumed.join()


def test_a_dead_process_is_reported_at_once(proxy: AddressProxyProcess) -> None:
    proxy.process.kill()
    proxy.process.wait(EXIT_TIMEOUT_S)
    with pytest.raises(LinkServerDied, match="refused"):
        proxy.sync_cuts([], {})
