"""The simulated network as a fixture."""

import pytest

from tests.network.proxies.verification.network import Network


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> Network:
    return Network(monkeypatch)
