"""Runs the contract against Toxiproxy, the embedded backend, and the fake that must fail."""

from collections.abc import Iterator

import pytest

from tests.network.proxies.contract.backend_pool import SERVERS, Servers
from tests.network.proxies.contract.check_registry import DEAF, Check, checks, verify

pytestmark = pytest.mark.takes_long


@pytest.fixture(scope="session")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with Servers(tmp_path_factory.mktemp("contract")) as servers:
        yield servers


@pytest.mark.parametrize(
    ("name", "check"),
    [(name, check) for name in SERVERS for check in checks() if check.needs_faults or name != DEAF],
    ids=str,
)
def test_the_backend_meets_the_contract(servers: Servers, check: Check, name: str) -> None:
    """For the fake, this asserts that the check fails."""
    verify(check, servers.get(name))
