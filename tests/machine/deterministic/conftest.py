"""Fixtures for the tests that boot the kernel for deterministic runs."""

import pytest

from cutheal.harness.machine.deterministic.kernel import NoKernel, find_kernel


@pytest.fixture(scope="module")
def kernel_path():
    """The path of the kernel, found before any test changes the home directory."""
    try:
        return find_kernel()
    except NoKernel as error:
        pytest.skip(str(error))
