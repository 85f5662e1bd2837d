"""A subclass that was written for 0.10 or 0.11 keeps working, whatever it calls its own members."""

import pickle
from dataclasses import dataclass, field, make_dataclass, replace
from pathlib import Path

import pytest

from cutheal import HostPort, NotInstalled, ProgramError
from cutheal.harness.programs.part import Part
from cutheal.harness.programs.system import prepare_systems
from cutheal.systems import Galera, Postgres, RabbitMQ
from tests.released.inherited import SUBCLASSED, members_of
from tests.systems.contract import require
from tests.systems.test_in_a_cluster import Files

ADDRESS = HostPort("127.0.0.1", 1)
OWN = "schema-2024-b"


def subclass(base, **members):
    return type("Ours", (base,), members)


def with_field(name, default, **options):
    fields = [(name, object, field(default=default))]
    return make_dataclass("Ours", fields, bases=(Postgres,), frozen=True, **options)


def test_no_class_that_users_subclass_has_gained_a_member():
    """Never extend the file. Write a function instead, or begin the member's name with `_cutheal_`."""
    lines = Path(__file__).with_name("inherited.txt").read_text().splitlines()
    released = {name: set(members) for name, *members in map(str.split, lines)}
    gained = {cls.__name__: members_of(cls) - released[cls.__name__] for cls in SUBCLASSED}
    assert {name: members for name, members in gained.items() if members} == {}


class WithHelpers(Files):
    log_positions = ("first", "last")

    def prepare(self, node):
        (node.data_dir / "schema").touch()

    def primary_url(self, cluster):
        return f"http://{cluster.leader().address}/"

    def failover_problem(self):
        return "none"

    def hand_over(self, node):
        node.kill()

    def form(self, nodes):
        self.prepare(nodes[0])
        super().form(nodes)


@pytest.mark.cluster(program=WithHelpers())
def test_helpers_with_the_names_of_later_hooks_remain_helpers(cluster):
    assert (cluster["a"].data_dir / "schema").exists()
    new = cluster.fail_over(by="switchover")
    assert WithHelpers().primary_url(cluster) == f"http://{new.address}/"


def test_a_hook_may_name_its_parameters_as_it_likes():
    system = subclass(Files, prepare=lambda _, node: node("built"), primary_url=lambda _, at: at.host)()
    told = []
    prepare_systems(system, told.append)
    assert (told, Part("", system).primary_url(ADDRESS)) == (["built"], ADDRESS.host)


@pytest.mark.parametrize("base", [Postgres, Galera, RabbitMQ])
def test_a_helper_does_not_hide_the_inherited_hook(base):
    part = Part("", require(subclass(base, primary_url=lambda _, cluster: cluster.url)(netns=True)))
    assert part.primary_url(ADDRESS) == base().primary_url(ADDRESS)
    assert part.url([ADDRESS]) == base().url([ADDRESS])


@pytest.mark.parametrize(
    ("prepare", "error", "named"),
    [
        (lambda _, tell: tell.api, AttributeError, "api"),
        (lambda _, log: log.info("building"), ProgramError, r"Ours\.prepare"),
        (lambda _, nodes: nodes[0], ProgramError, r"Ours\.prepare"),
    ],
)
def test_a_failure_of_what_may_be_a_hook_is_never_hidden(prepare, error, named):
    with pytest.raises(error, match=named):
        prepare_systems(subclass(Files, prepare=prepare)(), print)


@pytest.mark.parametrize("name", ["version", "extensions"])
@pytest.mark.parametrize("kind", ["field", "slot", "attribute", "property", "method"])
def test_a_member_with_the_name_of_a_later_argument_stays_the_users(name, kind):
    members = {"attribute": OWN, "property": property(lambda _: OWN), "method": lambda _: OWN}
    if kind in members:
        cls = subclass(Postgres, **{name: members[kind]})
    else:
        cls = with_field(name, OWN, slots=kind == "slot")
    system = replace(cls(), netns=False)
    system.prepare(pytest.fail)
    value = getattr(system, name)
    assert (value() if kind == "method" else value) == OWN
    assert require(Postgres()).installation() == system.installation()


def test_a_subclass_can_still_give_the_servers_version_a_default():
    with pytest.raises(NotInstalled, match="96"):
        with_field("version", "96")().installation()


@pytest.mark.parametrize(
    ("name", "value"),
    [("version", "3"), ("version", "16.x"), ("version", "latest"), ("database", "a b"), ("netns", "blue")],
)
def test_an_error_about_an_ambiguous_field_names_the_collision(name, value):
    with pytest.raises(ProgramError, match=rf"^.*Ours\.{name}.*$"):
        with_field(name, value)().prepare(pytest.fail)


@pytest.mark.parametrize(("base", "name"), [(Postgres, "database"), (Files, "has_one_address")])
def test_a_method_in_the_place_of_an_attribute_names_the_collision(base, name):
    with pytest.raises(ProgramError, match=rf"Ours\.{name}"):
        Part("", subclass(base, **{name: lambda _: None})())


@dataclass(frozen=True)
class WithSchema(Postgres):
    schema: str = "shop"


def test_extensions_reach_a_subclass_and_its_copies_unless_it_has_its_own():
    @dataclass(frozen=True)
    class WithOwn(WithSchema):
        extensions: str = ""

    require(Postgres())
    assert WithOwn(2, "blog", "absent") == WithOwn(schema="blog", extensions="absent")
    assert WithOwn(extensions="absent").installation()
    copy = pickle.loads(pickle.dumps(replace(WithSchema(extensions=["absent"]), nodes=3)))
    with pytest.raises(NotInstalled, match="absent"):
        copy.installation()
