"""The recorded examples are complete. `tests/fixtures/test_pages.py` runs them."""

import subprocess

import pytest

from tests.pages import examples
from tests.released.pages import SNAPSHOT, examples_in_git


def test_the_snapshot_holds_exactly_the_examples_of_the_released_pages() -> None:
    try:
        released = examples_in_git()
    except subprocess.CalledProcessError:
        pytest.skip("this clone lacks a release: git fetch --unshallow brings it")
    assert examples(SNAPSHOT) == list(released)
