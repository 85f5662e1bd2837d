"""A program's description is validated before anything is started, and each error is one helpful line."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from cutheal.harness.nodecore_program.program import Nodecore
from cutheal.harness.programs.code import CodeNotFound, code_of, load, load_function
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.forms import Command, Function, Wsgi
from cutheal.harness.programs.node_plan import Address, NodePlan
from cutheal.harness.programs.protocol import BadSpec, Capability, ProgramError
from cutheal.harness.programs.readiness import HttpOk, LogLine
from cutheal.harness.resolver.clusters import resolve
from cutheal.harness.resolver.named import description_named
from cutheal.nodecore.settings import parse
from tests.programs import wrong

HERE = Path(__file__).parent

PLAN = NodePlan(
    name="s1",
    client_address="127.0.0.1:4001",
    peer_address="127.0.0.1:4001",
    members=("127.0.0.1:4001", "127.0.0.1:4002"),
    dial=(("127.0.0.1:4002", "127.0.0.1:5012"),),
    links={"s2": Address("127.0.0.1:5012")},
    time_scale=0.05,
    config={"timeout": 3},
    data_dir="/data/s1",
)


def nested_function():
    def inner(node):
        """A nested function cannot be imported by another process."""

    return inner


# ---- mistakes ----


@pytest.mark.parametrize(
    ("describe", "named"),
    [
        (lambda: Command("redis-server --port {port}"), "redis-server"),
        (lambda: Command([]), "argv"),
        (lambda: Command(["run", 6379]), "6379"),
        (lambda: Command(["run", "{prot}"]), "{prot}"),
        (lambda: Command(["run", "{}"]), "{}"),
        (lambda: Command(["run", '{"port": 1']), '{"port": 1'),
        (lambda: Command(["run"], env={"PEERS": "{peer}"}), "{peer}"),
        (lambda: Command(["run"], env={"PORT": 80}), "PORT"),
        (lambda: Command(["run"], cwd="no/such/project"), f"{Path.cwd()}/no/such/project"),
        (lambda: Command(["run"], argv_of={"s1": ["{x}"]}), "{x}"),
        (lambda: Wsgi(lambda _node: None), "<lambda>"),
        (lambda: Wsgi(nested_function()), "inner"),
        (lambda: Function("shop"), "'shop'"),
        (lambda: Function("shop..web:run"), "shop..web:run"),
        (lambda: Function("nowhere.py:run"), "nowhere.py"),
        (lambda: ExternalProgram(wrong.makes_silence), "makes_silence"),
        (lambda: external(ready="/health"), "'/health'"),
        (lambda: external(data="all"), "data"),
        (lambda: external(digest=3), "digest"),
        (lambda: HttpOk("health"), "'health'"),
        (lambda: LogLine("("), "'('"),
        (lambda: external(probe="PING"), "'PING'"),
        (lambda: Wsgi("shop:make", env={"DB": "{link[redis]}"}), "{link[redis]}"),
        (lambda: Function("shop:run", env={"PORT": 6379}), "6379"),
        (lambda: resolve(nodes={}), "nodes"),
        (lambda: resolve(nodes={"a shop": external()}), "'a shop'"),
        (lambda: resolve(nodes={"shop": wrong.makes_silence}), "nodes['shop']"),
        (lambda: description_named("tests.programs.wrong:SHOP"), "SHOP"),
        (lambda: description_named("tests.programs.wrong:NOT_A_FUNCTION"), "NOT_A_FUNCTION"),
        (lambda: description_named("tests.nothing:SHOP"), "'tests.nothing'"),
    ],
)
def test_an_invalid_description_raises_a_one_line_error(describe, named):
    with pytest.raises(ProgramError) as problem:
        describe()
    assert named in str(problem.value)
    assert "\n" not in str(problem.value)


def external(**fields):
    return ExternalProgram(Wsgi(wrong.makes_silence), **fields)


@pytest.mark.parametrize(
    "program", [wrong.makes_silence, Wsgi(wrong.makes_silence), "redis", ExternalProgram]
)
def test_an_object_that_is_not_a_program_is_refused(program):
    with pytest.raises(BadSpec, match="program"):
        resolve(program=program)


def test_an_external_program_has_no_profiles():
    with pytest.raises(BadSpec, match="corrected"):
        resolve(program=external(), profile="corrected")


# ---- capabilities ----


def test_nodecore_has_all_capabilities():
    assert Nodecore().capabilities == frozenset(Capability)


def test_capabilities_follow_from_the_arguments():
    bare = ExternalProgram(Command(["true"]))
    processes = {Capability.KILL, Capability.PAUSE, Capability.RESTART}
    assert bare.capabilities == processes
    linked = ExternalProgram(Command(["true", "{peers}"]), digest="/d", members="/m", probe_path="/p")
    observable = {Capability.DIAL_MAP, Capability.CONVERGENCE, Capability.MEMBERS, Capability.PROBES}
    assert linked.capabilities == processes | observable
    assert external().capabilities == processes | {Capability.DIAL_MAP, Capability.PROBES}
    assert external(lacks=[Capability.DIAL_MAP, Capability.PAUSE]).capabilities == {
        Capability.KILL,
        Capability.RESTART,
        Capability.PROBES,
    }


# ---- commands ----


def test_placeholders_are_filled_in_from_the_plan():
    command = Command(
        ["sh", "{name}", "{address}", "{links[s2]}", "{links[s2].host} {links[s2].port}", "{peers}", "{{x}}"],
        env={"DATA": "{data_dir}", "TIMEOUT": "{config[timeout]}"},
    )
    start = command.start(PLAN)
    assert start.argv[1:] == (
        *("s1", "127.0.0.1:4001", "127.0.0.1:5012"),
        *("127.0.0.1 5012", "127.0.0.1:5012", "{x}"),
    )
    assert dict(start.env) == {"DATA": "/data/s1", "TIMEOUT": "3", "PYTHONUNBUFFERED": "1"}
    assert (start.cwd, start.entry) == ("/data/s1", None)


@pytest.mark.parametrize("word", ["{links[s9]}", "{links[s1].port}", "{links[s2].prot}", "{config[size]}"])
def test_a_placeholder_without_a_value_is_named(word):
    with pytest.raises(ProgramError, match=re.escape(word)):
        Command(["sh", word, "{config[timeout]}"]).start(PLAN)


def test_an_unused_config_key_is_an_error():
    """If it were ignored, the test would not check what it claims to."""
    with pytest.raises(ProgramError, match="timeout"):
        Command(["sh"]).start(PLAN)


def test_a_missing_executable_is_named():
    with pytest.raises(ProgramError, match="redis-serverr"):
        Command(["redis-serverr", "{config[timeout]}"]).start(PLAN)


def test_the_peer_port_placeholder_adds_a_second_port():
    assert ExternalProgram(Command(["sh", "{peer_port}"])).has_peer_port
    assert not ExternalProgram(Command(["sh", "{port}"])).has_peer_port


def test_argv_of_overrides_the_command_of_one_node():
    command = Command(["sh", "{config[timeout]}", "replica"], argv_of={"s1": ["sh", "primary"]})
    assert command.start(PLAN).argv[1:] == ("primary",)


# ---- code ----


def test_a_plan_survives_a_json_round_trip():
    back = NodePlan.from_json(PLAN.to_json())
    assert back == PLAN
    assert (back.links["s2"].host, back.links["s2"].port) == ("127.0.0.1", 5012)


@pytest.mark.parametrize("name", ["tests.programs.wrong:answer", f"{HERE / 'wrong.py'}:answer"])
def test_a_function_is_found_by_its_name(name):
    code = code_of(name)
    assert type(code).from_json(code.to_json()) == code
    assert load_function(code).__name__ == "answer"


def test_a_loaded_module_is_not_imported_again():
    assert load(code_of(wrong.answer)) is wrong.answer


def test_a_missing_or_uncallable_object_is_refused():
    with pytest.raises(CodeNotFound, match="NOT_A_FUNCTION"):
        load_function(code_of("tests.programs.wrong:NOT_A_FUNCTION"))
    with pytest.raises(CodeNotFound, match="fails_at_once"):
        load_function(code_of("tests.programs.wrong:nothing"))


def test_the_file_wins_over_a_module_of_the_same_name(tmp_path, monkeypatch):
    """pytest imports test modules under names of its own."""
    file = tmp_path / "json.py"
    file.write_text("def run(node):\n    return 'mine'\n")
    monkeypatch.setitem(__import__("sys").modules, "json", json)
    assert load_function(code_of(f"{file}:run"))(None) == "mine"


def test_a_secret_may_begin_with_a_dash() -> None:
    """One in 64 generated secrets does."""
    plan = replace(PLAN, identity="-secret", members_file="members.conf", config={})
    assert parse(Nodecore().start(plan).argv).identity_value == "-secret"


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (
            '{"peers": {"s2": "{links[s2]}"}, "port":{port}}',
            '{"peers": {"s2": "127.0.0.1:5012"}, "port":4001}',
        ),
        (
            "server {\n  listen {port};\n  root ${HOME};\n}\n",
            "server {\n  listen 4001;\n  root ${HOME};\n}\n",
        ),
        ('{{"port": {port}}}', '{"port": 4001}'),
        ("port = {port}\r\nname = '{name}'\r\n", "port = 4001\r\nname = 's1'\r\n"),
    ],
)
def test_literal_braces_in_a_file_are_kept(text, found):
    ((_, written),) = Command(["sh", "{config[timeout]}"], files={"shop.conf": text}).start(PLAN).files
    assert written == found


def test_a_misspelled_placeholder_in_a_file_is_reported_with_its_line():
    with pytest.raises(ProgramError, match=r"^'  listen \{prot\};' ") as mistake:
        Command(["sh"], files={"shop.conf": "server {\n  listen {prot};\n}\n"})
    assert "server" not in str(mistake.value)
