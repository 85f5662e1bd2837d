"""Scores the replication check on bugs that it was not written for. A test fails if its bug is missed.

pytest tests/measurements/held_out_bugs.py -n 4 --dist worksteal -rP

Once a scenario has been changed with sight of these bugs, a score needs a new set.
"""

from contextlib import closing

import pytest

from cutheal import SCENARIOS
from tests.replication.stores import held_out_bugs
from tests.replication.stores.add_wins import AddWins
from tests.replication.stores.elections import Elections
from tests.replication.stores.remove_wins import RemoveWins
from tests.replication.subjects import KEYS, program

BUGS = [
    value
    for value in vars(held_out_bugs).values()
    if isinstance(value, type) and value.__module__ == held_out_bugs.__name__
]


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("bug", BUGS)
def test_one_run_of_the_scenarios_finds_the_bug(cluster_factory, bug):
    has_elections = issubclass(bug, Elections)
    store = program(
        held_out_bugs.make_app, {"BUG": bug.__name__}, leader="/leader" if has_elections else None
    )
    conflicts = "any" if issubclass(bug, AddWins | RemoveWins) else "latest"
    for scenario in SCENARIOS:
        if has_elections and scenario.startswith("empty_node"):  # The correct store would fail too.
            continue
        with closing(cluster_factory(program=store, nodes=3)) as cluster:
            try:
                cluster.check_replication(scenario, KEYS, conflicts=conflicts, within_s=10)
            except AssertionError as failure:
                print(f"{bug.__name__} was found by {scenario}: {failure}")
                return
    pytest.fail(f"{bug.__name__} was missed", pytrace=False)
