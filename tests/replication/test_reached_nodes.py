"""A check without `data=` says so if its functions do not reach every node."""

from contextlib import closing
from contextvars import Context
from functools import partial
from itertools import count

import pytest

from cutheal import HttpClient, read_history
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.machine.kernel.linux import LINUX
from tests.replication.subjects import KEYS, on_store

pytestmark = [pytest.mark.takes_long, pytest.mark.cutheal_accept("unchecked-data")]

ONE_STORY = {"stories": ["update"], "for_s": 0.3, "within_s": 3}
FUNCTIONS = KEYS["eventual"]
UNSEEN = "not tested" if LINUX else "passed"


def unseen(function):
    """Hide a function's connections from the audit hook, as those of a library in C are hidden."""
    return lambda *arguments: Context().run(function, *arguments)


def through(shared, function):
    return lambda _api, *arguments: function(shared, *arguments)


def once_connected(function, api, *arguments):
    with closing(HttpClient(api.url)) as other:
        return function(other, *arguments)


def first_node_of(cluster):
    return lambda _node: HttpClient(cluster["s1"].api.url)


@pytest.fixture
def shared(cluster):
    with closing(HttpClient(cluster["s1"].api.url)) as client:
        yield client


@pytest.mark.slow
@pytest.mark.parametrize(
    "verdict",
    [pytest.param("not tested", marks=on_store(data=None)), pytest.param("passed", marks=on_store())],
)
def test_functions_that_all_reach_one_node_test_nothing_unless_there_is_data(cluster, verdict):
    """Such a client also shows each value on the far side of the partition, which proves nothing."""
    result = cluster.check_replication(
        "partition", KEYS, connect=first_node_of(cluster), stories=["update"], for_s=0.5
    )
    assert result.verdict == verdict


@on_store(data=None)
def test_the_history_of_a_check_without_data_has_the_same_verdict(cluster):
    assert cluster.check_replication("no_fault", KEYS, **ONE_STORY).verdict == "passed"
    assert check_history("eventual", read_history(cluster.histories[-1])).verdict == "yes"


@on_store(data=None)
def test_functions_that_share_one_open_connection_test_nothing(cluster, shared):
    functions = {name: through(shared, function) for name, function in FUNCTIONS.items()}
    assert (
        cluster.check_replication("no_fault", nodes=["s1"], **ONE_STORY, **functions).verdict == "not tested"
    )


@on_store(data=None)
def test_a_library_in_c_that_reaches_only_one_node_tests_nothing(cluster):
    functions = {name: unseen(function) for name, function in FUNCTIONS.items()}
    result = cluster.check_replication("no_fault", connect=first_node_of(cluster), **ONE_STORY, **functions)
    assert result.verdict == "not tested"


@on_store(data=None)
def test_a_library_in_c_that_reaches_every_node_passes_without_a_note(cluster):
    functions = {name: unseen(function) for name, function in FUNCTIONS.items()}
    result = cluster.check_replication("no_fault", **ONE_STORY, **functions)
    assert (result.verdict, result.notes) == ("passed", [])


@on_store(data=None)
def test_reads_over_an_unseen_connection_to_the_only_writer_test_nothing(cluster, shared):
    read = unseen(through(shared, FUNCTIONS["read"]))
    result = cluster.check_replication("no_fault", KEYS, read=read, nodes=["s1"], **ONE_STORY)
    assert result.verdict == "not tested"


@on_store(data=None)
def test_reads_that_one_of_several_writers_serves_get_a_note_for_each_other_node(cluster, shared):
    result = cluster.check_replication("no_fault", KEYS, read=through(shared, FUNCTIONS["read"]), **ONE_STORY)
    assert result.verdict == "not tested"
    assert [[node in note for node in ("s1", "s2", "s3")] for note in sorted(result.notes)] == [
        [True, True, False],
        [True, False, True],
    ]


@on_store(data=None)
@pytest.mark.parametrize("hidden", [["read"], list(FUNCTIONS)], ids=["only the reads", "the writes too"])
def test_reads_whose_connections_cannot_be_seen_are_a_gap_that_data_closes(cluster, hidden):
    functions = FUNCTIONS | {name: unseen(partial(once_connected, FUNCTIONS[name])) for name in hidden}
    result = cluster.check_replication("no_fault", **ONE_STORY, **functions)
    assert result.verdict == UNSEEN
    assert ["s1, s2 and s3" in note for note in result.notes] == [True]


@on_store(data=None)
def test_the_note_names_only_the_nodes_whose_reads_cannot_be_seen(cluster):
    def read(api, key):
        is_hidden = api.url == cluster["s3"].api.url
        return (unseen(once_connected) if is_hidden else once_connected)(FUNCTIONS["read"], api, key)

    result = cluster.check_replication("no_fault", KEYS, read=read, **ONE_STORY)
    assert [[node in note for node in ("s1", "s2", "s3")] for note in result.notes] == [[False, False, True]]


@on_store(data=None)
def test_a_node_whose_unseen_reads_go_to_two_others_gets_a_note(cluster, shared):
    with closing(HttpClient(cluster["s2"].api.url)) as second:

        @unseen
        def read(_api, key):
            FUNCTIONS["read"](second, key)
            return FUNCTIONS["read"](shared, key)

        result = cluster.check_replication("no_fault", KEYS, read=read, **ONE_STORY)
    assert [[node in note for node in ("s1", "s2", "s3")] for note in result.notes] == [[False, False, True]]


@on_store(data=None)
def test_functions_that_connect_to_their_node_for_each_call_pass_without_a_note(cluster):
    functions = {name: partial(once_connected, function) for name, function in FUNCTIONS.items()}
    result = cluster.check_replication("no_fault", **ONE_STORY, **functions)
    assert (result.verdict, result.notes) == ("passed", [])


@on_store(data=None)
@pytest.mark.parametrize("hidden", [[], ["read"]], ids=["seen reads", "unseen reads"])
def test_functions_that_connect_to_the_same_node_for_each_call_test_nothing(cluster, hidden):
    functions = {name: partial(once_connected, function) for name, function in FUNCTIONS.items()}
    functions |= {name: unseen(functions[name]) for name in hidden}
    result = cluster.check_replication("no_fault", connect=first_node_of(cluster), **ONE_STORY, **functions)
    assert result.verdict == "not tested"


@on_store(data=None)
def test_occasional_traffic_of_another_node_is_not_taken_for_the_answer_to_a_read(cluster, shared):
    numbers = count()

    @unseen
    def read(api, key):
        if next(numbers) % 2:
            FUNCTIONS["read"](shared, key)
        return once_connected(FUNCTIONS["read"], api, key)

    result = cluster.check_replication("no_fault", KEYS, read=read, nodes=["s1"], **ONE_STORY)
    assert result.verdict == UNSEEN
    assert ["s2 and s3" in note for note in result.notes] == [True]
