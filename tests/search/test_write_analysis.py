"""A search keeps a cluster's data only if the test writes through `cluster.check` alone."""

import runpy
from pathlib import Path

import pytest

from cutheal.harness.search.write_analysis import writes_only_through_check


@pytest.mark.parametrize(
    ("test", "is_alone"),
    [
        ("with cluster.check('set', SQL, add=lambda shop, *_: shop.put()), cluster.nemesis(): pass", True),
        ("with cluster.nemesis(): helpers.check(cluster.nodes)", False),
        ("with cluster.nemesis(): cluster.nodes[0].api.put('/')", False),
        ("with cluster.nemesis(): fill(cluster.nodes)", False),
    ],
)
def test_any_call_outside_check_counts_as_a_possible_write(tmp_path: Path, test: str, is_alone: bool) -> None:
    file = tmp_path / "written.py"
    file.write_text(f"def test_it(cluster):\n    {test}\n")
    function = runpy.run_path(str(file))["test_it"]
    assert writes_only_through_check(function) is is_alone
