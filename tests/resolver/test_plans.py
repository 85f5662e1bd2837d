"""Every way to describe a cluster becomes the same shape: a specification for each node, and groups."""

from dataclasses import dataclass, replace
from functools import partial

import pytest

from cutheal import (
    BadSpec,
    Command,
    Compose,
    Container,
    DistributedSystem,
    ExternalProgram,
    Function,
    NamespacesUnavailable,
    Nodecore,
    ProgramError,
    Unsupported,
    Wsgi,
)
from cutheal.harness.plan.growth import unused_name, usual_model
from cutheal.harness.plan.replicas import guess_replicas
from cutheal.harness.resolver import clusters
from cutheal.harness.resolver.preview import preview

pytestmark = pytest.mark.needs_linux

resolve = partial(clusters.resolve, find_namespace_problem=lambda: None)

STORE = ExternalProgram(Command(["store"]), data="/keys")
REPLICA = ExternalProgram(Command(["store", "--replica"]), data="/keys")
WEB = ExternalProgram(Command(["web"]))
IN_NAMESPACE = ExternalProgram(Command(["web"], netns=True))


@dataclass(frozen=True)
class Pair(DistributedSystem):
    """Two servers, and a witness that serves no clients."""

    name = "pair"
    netns: bool | None = None

    def programs(self, prefix):
        server = ExternalProgram(Command(["db"], port=7000, netns=self.netns))
        witness = ExternalProgram(Command(["witness"], port=7000, netns=self.netns))
        return {f"{prefix}a": server, f"{prefix}b": server, f"{prefix}witness": witness}

    def url(self, addresses):
        return str(addresses[0])

    def write(self, *_):
        raise AssertionError("the resolver starts nothing")

    def serves_clients(self, node):
        return not node.endswith("witness")


def members_of(plan):
    return " | ".join(" ".join(group.members) for group in plan.groups)


@pytest.mark.parametrize(
    ("keywords", "groups"),
    [
        ({}, "s1 s2 s3"),
        ({"nodes": 2, "program": STORE}, "s1 s2"),
        ({"nodes": {"a": STORE, "web": WEB, "b": STORE}}, "a b | web"),
        ({"program": Pair()}, "a b witness"),
        ({"nodes": {"web": WEB, "db": Pair()}}, "db-a db-b db-witness | web"),
    ],
    ids=["nodecore", "one program", "mapping", "system", "system and application"],
)
def test_each_node_is_in_one_group(keywords, groups):
    plan = resolve(**keywords)
    assert members_of(plan) == groups
    assert sorted(plan.nodes) == sorted(groups.replace("|", "").split())


def test_only_the_nodes_that_serve_clients_are_writers():
    (group,) = resolve(program=Pair()).groups
    assert group.writers == ("a", "b")


@pytest.mark.parametrize("cp", [False, True])
def test_nodecore_has_a_store_and_votes_only_with_raft(cp):
    (group,) = resolve(cp=cp).groups
    assert group.store is not None
    assert (group.voters, group.election is not None) == (group.members if cp else (), cp)


@pytest.mark.parametrize(
    ("runs", "given", "resolved"),
    [
        (Command(["db"]), {}, 10),
        (Container("db"), {}, 60),
        (Container("db"), {"boot_real_s": 10}, 10),
        (Command(["db"]), {"boot_real_s": 60}, 60),
    ],
)
def test_a_limit_for_the_start_is_taken_as_it_is_given(runs, given, resolved):
    assert resolve(program=ExternalProgram(runs, **given)).nodes["s1"].boot_real_s == resolved


@pytest.mark.parametrize(
    ("keywords", "time_scale", "speed"),
    [
        ({}, None, None),
        ({"program": WEB}, 1, None),
        ({"program": WEB, "time_scale": 0.1}, 0.1, None),
        ({"program": IN_NAMESPACE, "speed": 10}, None, 10),
        ({"nodes": {"web": WEB}}, 1, None),
    ],
)
def test_only_nodecore_takes_the_time_scale_of_the_run(keywords, time_scale, speed):
    plan = resolve(**keywords)
    assert (plan.time_scale, plan.speed) == (time_scale, speed)


@pytest.mark.parametrize("netns", [False, True])
@pytest.mark.parametrize(
    "program_with",
    [
        lambda netns: ExternalProgram(Wsgi(print, netns=netns)),
        lambda netns: ExternalProgram(Function(print, netns=netns)),
        lambda netns: ExternalProgram(Command(["true"], netns=netns)),
        lambda netns: type("Custom", (Nodecore,), {"netns": netns})(),
        Pair,
    ],
    ids=["wsgi", "function", "command", "custom", "system"],
)
def test_a_description_chooses_its_network_mode(program_with, netns):
    assert resolve(program=program_with(netns)).netns is netns


@pytest.mark.parametrize(
    ("others", "problem", "netns", "reported"),
    [
        ({}, None, True, None),
        ({}, "no permission", False, "no permission"),
        ({"web": WEB}, "no permission", False, None),
        ({"web": IN_NAMESPACE}, None, True, None),
    ],
)
def test_a_system_follows_the_other_nodes_or_else_the_machine(others, problem, netns, reported):
    plan = resolve(nodes={"db": Pair(), **others}, find_namespace_problem=lambda: problem)
    assert (plan.netns, plan.namespace_problem) == (netns, reported)


@pytest.mark.parametrize(
    "keywords", [{"nodes": {"db": Pair(), "web": IN_NAMESPACE}}, {"program": Pair(), "speed": 2}]
)
def test_a_system_does_not_fall_back_to_proxies_if_anything_needs_namespaces(keywords):
    with pytest.raises(NamespacesUnavailable, match="no permission"):
        resolve(**keywords, find_namespace_problem=lambda: "no permission")


@pytest.mark.parametrize(("program", "limit"), [(WEB, 20), (IN_NAMESPACE, 50)])
def test_the_node_limit_depends_on_the_network_mode(program, limit):
    assert len(resolve(program=program, nodes=limit).nodes) == limit
    with pytest.raises(BadSpec, match=f"{limit}.*{limit + 1}"):
        resolve(program=program, nodes=limit + 1)


@pytest.mark.parametrize(
    ("keywords", "error", "named"),
    [
        ({"nodes": 0}, BadSpec, "nodes"),
        ({"nodes": 3, "grow_to": 2}, BadSpec, "grow_to"),
        ({"program": Pair(), "grow_to": 5}, BadSpec, "wipe=True"),
        ({"program": Pair(), "nodes": 5}, BadSpec, r"Pair\(nodes=5\)"),
        ({"nodes": {"web": WEB}, "program": WEB}, BadSpec, "program"),
        ({"program": WEB, "cp": True}, BadSpec, "cp=True"),
        ({"program": Pair(), "config": {"a": 1}}, BadSpec, "settings="),
        ({"program": WEB, "speed": 2}, BadSpec, "netns=True"),
        ({"program": IN_NAMESPACE, "speed": 2, "time_scale": 0.5}, BadSpec, "time_scale"),
        ({"nodes": {"a": WEB, "b": IN_NAMESPACE}}, ProgramError, "netns=True"),
        ({"nodes": {"db": Pair(), "db-a": WEB}}, ProgramError, "db-a"),
        ({"nodes": {"web": replace(WEB, after=["db"])}}, ProgramError, "'db'"),
        ({"nodes": {"a": replace(WEB, after=["b"]), "b": replace(WEB, after=["a"])}}, ProgramError, "after"),
    ],
)
def test_arguments_that_do_not_fit_are_refused_by_name(keywords, error, named):
    with pytest.raises(error, match=named):
        resolve(**keywords)


def test_a_node_of_a_system_can_wait_for_another_system():
    class Waiting(Pair):
        def programs(self, prefix):
            return {name: replace(each, after=["db"]) for name, each in super().programs(prefix).items()}

    steps = resolve(nodes={"db": Pair(), "next": Waiting()}).start_steps
    (start,) = (step for step in steps if step.names == ("next-a",))
    assert start.needs_ready == ("db-a", "db-b", "db-witness")


def test_a_container_has_the_ports_that_only_its_files_name():
    assert "gossip" in Container("db", port=1, files={"/etc/db.conf": "bind {listen[gossip]}"}).ports


class GrowingPair(Pair):
    def join(self, *_):
        pass


def test_a_change_of_membership_yields_a_new_plan():
    plan = resolve(program=GrowingPair())
    changed = plan.with_node(replace(plan.nodes["b"], name="c")).without_node("a")
    assert (members_of(plan), members_of(changed)) == ("a b witness", "b witness c")
    assert (changed.parts[""], changed.parts[""].writers) == (plan.parts[""], ("b", "c"))


@pytest.mark.parametrize(
    ("keywords", "models"),
    [
        ({"nodes": 2}, ("s1", "s2")),
        ({"program": WEB, "nodes": 1, "grow_to": 4}, ("s1",)),
        ({"program": replace(WEB, join=print), "nodes": 1}, ("s1",)),
        ({"nodes": {"master": WEB, "vol1": STORE, "vol2": STORE}, "grow_to": 4}, ("vol1", "vol2")),
        ({"nodes": {"web": WEB, "db": GrowingPair()}}, ("db-a", "db-b")),
    ],
)
def test_the_largest_group_that_can_grow_does_so_by_default(keywords, models):
    assert usual_model(resolve(**keywords), "add_node") == models


@pytest.mark.parametrize(
    ("keywords", "remedy"),
    [
        ({"program": WEB}, "join="),
        ({"program": Pair()}, "wipe=True"),
        ({"nodes": {"web": WEB, "db": STORE}, "grow_to": 3}, "like="),
    ],
)
def test_a_cluster_that_cannot_tell_how_to_grow_names_the_remedy(keywords, remedy):
    with pytest.raises(Unsupported, match=remedy):
        usual_model(resolve(**keywords), "add_node")


@pytest.mark.parametrize(
    ("like", "taken", "name"), [("vol1", [], "vol4"), ("master", [], "master2"), ("vol1", ["vol4"], "vol5")]
)
def test_a_new_node_gets_a_number_that_none_has_had(like, taken, name):
    plan = resolve(nodes={"master": WEB, "vol1": STORE, "vol3": STORE}).without_node("vol3")
    assert unused_name(plan, like, taken) == name


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ({}, {"nodes": 3}, True),
        ({"nodes": {"db": Pair()}}, {"nodes": {"db": Pair()}}, True),
        ({}, {"cp": True}, False),
        ({}, {"profile": "documented"}, False),
        ({"program": STORE}, {"program": REPLICA}, False),
        ({"program": STORE}, {"program": STORE, "disk": True}, False),
    ],
)
def test_only_equal_arguments_may_share_a_cluster(first, second, is_same):
    assert (resolve(**first).origin == resolve(**second).origin) is is_same


@pytest.mark.parametrize(
    ("nodes", "writer", "names", "is_uncertain"),
    [
        ({"a": STORE, "b": STORE, "web": WEB}, "a", ["a", "b"], False),
        ({"a": STORE, "b": REPLICA, "c": REPLICA}, "a", ["a", "b", "c"], True),
        ({"db": Pair(netns=False), "cache": STORE}, "db-a", ["db-a", "db-b"], False),
    ],
)
def test_a_guess_of_the_replicas_is_uncertain_if_it_spans_programs(nodes, writer, names, is_uncertain):
    assert guess_replicas(resolve(nodes=nodes), [writer]) == (names, is_uncertain)


@pytest.mark.parametrize(
    ("keywords", "needs"),
    [
        ({}, (False, True, True)),
        ({"time_scale": 1}, (False, True, False)),
        ({"program": IN_NAMESPACE}, (False, False, False)),
        ({"nodes": {"db": ExternalProgram(Container("db"))}}, (True, False, False)),
        ({"nodes": Compose("never-read.yaml")}, (True, False, False)),
    ],
    ids=["nodecore", "time scale", "namespaces", "container", "compose"],
)
def test_a_preview_names_containers_and_the_defaults_that_a_mark_uses(keywords, needs):
    assert preview(keywords) == needs
