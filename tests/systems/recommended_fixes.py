"""Drills each fix in the failover guide's table with `done=`. `test_drill_fixes.py` runs this file."""

import pytest

from cutheal import DRILLS, systems
from tests.systems.behind_nat import system  # noqa: F401 - pytest finds fixtures by their names
from tests.systems.usual_clients import ROWS


def stored(cluster, is_sql):
    api = cluster.leader().api
    return api.query("SELECT n FROM visits") if is_sql else api.call("LRANGE", "visits", 0, -1).split()


@pytest.mark.parametrize(
    ("system", "row"), [(name, row) for name in ROWS for row in ROWS[name]], indirect=["system"]
)
def test_each_number_is_stored_once(cluster_factory, system, row):  # noqa: F811
    cluster, is_sql = cluster_factory(program=getattr(systems, system)()), system != "Redis"
    if is_sql:
        cluster.leader().api.query("CREATE TABLE visits (n int)")
    _, careful = ROWS[system][row]
    write = careful(cluster.primary_url)
    for event in DRILLS:
        result = cluster.drill(event, write, done=lambda: stored(cluster, is_sql), within_real_s=120)
        assert (event, result.lost, result.duplicated, result.warnings) == (event, 0, 0, ())
