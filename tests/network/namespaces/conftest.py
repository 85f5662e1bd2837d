"""A switch with three hosts that the tests of one file share. Its rules are cleared after each test."""

from collections.abc import Iterator

import pytest

from tests.network.namespaces.lab import Lab, start_lab
from tests.network.namespaces.lab_host import LabHost


@pytest.fixture(scope="module")
def shared_lab() -> Iterator[Lab]:
    with start_lab() as lab:
        yield lab


@pytest.fixture(scope="module")
def shared_hosts(shared_lab: Lab) -> list[LabHost]:
    return [shared_lab.add(number) for number in (1, 2, 3)]


@pytest.fixture
def switch(shared_lab: Lab, shared_hosts: list[LabHost]) -> Iterator[Lab]:
    yield shared_lab
    for host in shared_hosts:
        host.close_all()
    shared_lab.set_rules()


@pytest.fixture
def s1(shared_hosts: list[LabHost]) -> LabHost:
    return shared_hosts[0]


@pytest.fixture
def s2(shared_hosts: list[LabHost]) -> LabHost:
    return shared_hosts[1]


@pytest.fixture
def s3(shared_hosts: list[LabHost]) -> LabHost:
    return shared_hosts[2]
