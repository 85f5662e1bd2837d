"""The convergence check, on constructed views of the nodes."""

from cutheal.harness.cluster.waiting.convergence import DisagreementAges, differing_keys, disagreements
from cutheal.harness.programs.protocol import View

MEMBERS = {"s1": "a:1", "s2": "a:2"}


def view(**overrides: object) -> View:
    """Return the view of a converged node in a cluster of two, with some fields overridden."""
    defaults: dict[str, object] = {
        "ready": True,
        "sees": ("a:1", "a:2"),
        "digest": "d",
        "pending": 0,
        "data": {"orders": ["10.0.0.1:80"]},
        "lines": (),
    }
    return View(**(defaults | overrides))  # type: ignore[arg-type]


def test_each_kind_of_divergence_is_reported() -> None:
    """The kinds are: not ready, a missing member, pending changes, no response, and differing digests.

    Nodes of different systems, such as a database and its application, are not compared with each other.
    """
    assert disagreements({"s1": view(), "s2": view()}, MEMBERS) == []
    assert disagreements({"s1": view(), "s2": "connection refused"}, MEMBERS) == ["s2: connection refused"]
    differences = disagreements({"s1": view(), "s2": view(digest="e")}, MEMBERS)
    assert differences == ["digests differ though all keys look the same"]
    shop = view(cluster="shop", sees=("a:2",), digest="e", data={"carts": ["anna"]})
    assert disagreements({"s1": view(cluster="redis", sees=("a:1",)), "s2": shop}, MEMBERS) == []
    diverged = view(ready=False, sees=("a:2",), pending=3)
    assert disagreements({"s1": view(), "s2": diverged}, MEMBERS) == [
        "s2: not ready",
        "s2 considers s1 unhealthy",
        "s2: 3 changes still to be sent",
    ]


def test_a_difference_names_the_key_and_what_each_node_has() -> None:
    data = {"orders": [], "users": ["10.0.0.2:80"]}
    assert disagreements({"s1": view(), "s2": view(digest="e", data=data)}, MEMBERS) == [
        "orders: s1 has 10.0.0.1:80; s2 has an empty list",
        "users: s1 has no such key; s2 has 10.0.0.2:80",
    ]


def test_a_long_list_is_shown_without_the_entries_that_all_nodes_have() -> None:
    shared = [f"10.0.0.{number}:80" for number in range(200)]
    longer = view(digest="e", data={"orders": [*shared[:100], "extra", *shared[100:]]})
    (line,) = disagreements({"s1": view(data={"orders": shared}), "s2": longer}, MEMBERS)
    assert "s2 has extra" in line
    assert "10.0.0." not in line


def test_the_age_of_a_disagreement_restarts_when_it_reappears() -> None:
    ages = DisagreementAges()
    ages.update(["old", "gone"], 10.0)
    ages.update(["old"], 12.0)
    ages.update(["old", "gone"], 15.0)
    assert ages.describe(20.0) == ("  old (for 10.0 scaled seconds)\n  gone (for 5.0 scaled seconds)")


def test_ages_are_in_plain_seconds_unless_time_is_scaled() -> None:
    ages = DisagreementAges(is_time_scaled=False)
    ages.update(["old"], 10.0)
    assert ages.describe(20.0).endswith("10.0 s)")


def test_a_difference_in_data_is_more_relevant_than_an_older_one_in_health() -> None:
    ages = DisagreementAges()
    ages.update(disagreements({"s1": view(ready=False), "s2": view()}, MEMBERS), 1.0)
    ages.update(disagreements({"s1": view(ready=False), "s2": view(digest="e", data={})}, MEMBERS), 2.0)
    assert ages.most_relevant().startswith("orders")


def test_details_are_compared_only_if_all_nodes_have_them() -> None:
    views = {"s1": view(details={"orders": ["light"]}), "s2": view(details={"orders": ["heavy"]})}
    assert disagreements(views, MEMBERS)
    assert not disagreements(views | {"s3": view()}, MEMBERS)


def test_a_node_that_reports_no_members_does_not_excuse_the_others() -> None:
    assert disagreements({"s1": view(sees=None), "s2": view(sees=("a:2",))}, MEMBERS)


def test_a_value_that_many_nodes_have_is_shown_once() -> None:
    (line,) = differing_keys({name: {"users": ["anna"]} for name in ("s1", "s2", "s3")} | {"s4": {}})
    assert line.count("anna") == 1


def test_long_lists_keep_their_common_entries_if_nothing_else_tells_them_apart() -> None:
    users = [f"user{number}" for number in range(50)]
    for other in ({"users": users[::-1]}, {}):
        (line,) = differing_keys({"s1": {"users": users}, "s2": {"users": users}, "s3": other})
        assert line.count("user0") == 1


def test_a_missing_entry_is_shown_without_its_details() -> None:
    views = {
        "s1": View(ready=True, data={"orders": []}, details={"orders": []}),
        "s2": View(ready=True, data={"orders": ["web"]}, details={"orders": ["web", "web weight=2"]}),
    }
    (line,) = disagreements(views, {})
    assert line.endswith("s2 has web")
