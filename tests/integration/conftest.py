"""The `model` fixture."""

from collections.abc import Iterator

import pytest

from cutheal import Cluster
from tests.integration.model import RegistryModel


@pytest.fixture
def model(cluster: Cluster) -> Iterator[RegistryModel]:
    """The model of the test's cluster, which has to have the mark `model_cluster`."""
    model = RegistryModel(cluster)
    with model.observing():
        yield model
