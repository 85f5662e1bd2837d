"""One contract, three servers: the real Toxiproxy, the embedded one, and a deaf double that must fail."""

from collections.abc import Iterator

import pytest

from tests.contract.catalogue import DEAF, Check, checks, verify
from tests.contract.start import SERVERS, Servers

pytestmark = pytest.mark.takes_long


@pytest.fixture(scope="session")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with Servers(tmp_path_factory.mktemp("contract")) as servers:
        yield servers


@pytest.mark.parametrize(
    ("name", "check"),
    [(name, check) for name in SERVERS for check in checks() if check.acts or name != DEAF],
    ids=str,
)
def test_the_server_keeps_the_contract(servers: Servers, check: Check, name: str) -> None:
    """The deaf double fails each check of what is done to bytes."""
    verify(check, servers.get(name))
