"""`replicas=` names the nodes of a store, in place of a guess that a failure marks as one."""

import pytest

from tests.observations import take_problems
from tests.replication.stores import last_writer_wins
from tests.replication.subjects import KEYS, program


def make_cache(_node):
    """Return a server that lists its data, and takes no part in the replication."""

    def app(environ, start_response):
        start_response("200 OK" if environ["PATH_INFO"] == "/keys" else "404 Not Found", [])
        return [b"{}"]

    return app


STORE = program(last_writer_wins.make_app)
UNRELATED = program(make_cache)
REPLICAS = ["a", "b", "c"]

pytestmark = pytest.mark.cluster(nodes={**dict.fromkeys(REPLICAS, STORE), "cache": UNRELATED})

BRIEFLY = {"stories": ["update"], "for_s": 0.3}


def test_a_guess_that_spans_programs_is_marked_in_the_report(cluster):
    with pytest.raises(AssertionError, match="cache"):
        cluster.check_replication("no_fault", KEYS, nodes=REPLICAS, within_s=1, **BRIEFLY)
    groups, guess = cluster.describe().groups
    assert groups == "groups: a, b, c; cache"
    assert guess.startswith("replicas: a, b, c, cache (guessed")


def test_an_unrelated_node_with_data_does_not_fail_a_store_that_names_its_replicas(cluster):
    assert cluster.check_replication("partition", KEYS, replicas=REPLICAS, **BRIEFLY).verdict == "passed"
    assert "guessed" not in cluster.describe().summary()


def test_an_eventual_check_reads_only_the_named_replicas(cluster):
    with cluster.check("eventual", KEYS, replicas=REPLICAS, within_s=30), cluster.isolate("a"):
        cluster.run_for(0.5)
    assert take_problems(cluster) == []


def test_a_named_replica_that_gets_nothing_fails(cluster):
    check = cluster.check("eventual", KEYS, nodes=REPLICAS, replicas=cluster.nodes, within_s=1)
    with pytest.raises(AssertionError, match="cache"), check:
        cluster.run_for(0.5)


@pytest.mark.parametrize(
    ("model", "arguments", "named"),
    [
        ("eventual", {"replicas": ["a", "b", "x"]}, "x"),
        ("eventual", {"replicas": REPLICAS, "nodes": ["cache"]}, "cache"),
        ("register", {"replicas": REPLICAS}, "register"),
    ],
)
def test_replicas_that_do_not_fit_the_check_are_refused(cluster, model, arguments, named):
    with pytest.raises(ValueError, match=named):
        cluster.check(model, KEYS, **arguments)
