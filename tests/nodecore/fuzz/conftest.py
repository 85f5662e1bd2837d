"""The embedded backend that the fuzz tests of its API and its data path share."""

from collections.abc import Iterator

import pytest

from tests.network.proxies.contract.backend import Server
from tests.network.proxies.contract.backend_pool import Servers


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Yield one backend for the module. It must survive all examples without logging a traceback."""
    directory = tmp_path_factory.mktemp("links")
    with Servers(directory) as servers:
        started = servers.get("embedded")
        yield started
        started.assert_alive()
        assert "Traceback" not in (directory / "embedded.log").read_text()
