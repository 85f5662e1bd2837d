"""Servers and copies of the sample project, for tests that run whole sweeps."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.sweep.sample_project import SampleProject
from tests.sweep.servers import running_postgresql, running_redis


@pytest.fixture(scope="module")
def shop_redis_port() -> Iterator[int]:
    with running_redis() as port:
        yield port


@pytest.fixture(scope="module")
def shop_postgresql_port() -> Iterator[int]:
    with running_postgresql() as port:
        yield port


@pytest.fixture
def shop(tmp_path: Path, shop_redis_port: int) -> SampleProject:
    """A copy of the sample project that has Redis, but no PostgreSQL."""
    return SampleProject(tmp_path, shop_redis_port)


@pytest.fixture
def sql_shop(tmp_path: Path, shop_redis_port: int, shop_postgresql_port: int) -> SampleProject:
    """A copy of the sample project that has both servers."""
    return SampleProject(tmp_path, shop_redis_port, shop_postgresql_port)
