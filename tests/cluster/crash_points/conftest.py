"""Skips the tests of crash points where no disk can be mounted."""

import os

import pytest

from cutheal.harness.machine.disks.mount import DEVICE
from tests.fixtures.conftest import inner, link_server

__all__ = ["inner", "link_server"]


@pytest.fixture
def disks() -> None:
    if not os.access(DEVICE, os.R_OK | os.W_OK):
        pytest.skip(f"this user cannot use {DEVICE}")
