"""The `oracle` fixture."""

from collections.abc import Iterator

import pytest

from cutheal import Cluster
from tests.integration.oracle import RegistryOracle


@pytest.fixture
def oracle(cluster: Cluster) -> Iterator[RegistryOracle]:
    """The oracle of the test's cluster, which has to have the mark `oracle_cluster`."""
    oracle = RegistryOracle(cluster)
    with oracle.observing():
        yield oracle
