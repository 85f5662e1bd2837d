"""Programs that follow the manual of the last release behave as they did."""

import inspect
import json
import math
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from cutheal import (
    MODELS,
    Cluster,
    Command,
    ExternalProgram,
    History,
    ProcessDied,
    TcpOpen,
    Verdict,
    check_linearizable,
    read_history,
)
from cutheal.execution.signatures import signature_of
from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.checkers.history import Call, HistoryWriter, Kind
from cutheal.harness.programs.protocol import View
from tests.released import members

SERVE = """
import sys
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), SimpleHTTPRequestHandler).serve_forever()
"""


def test_the_sides_of_a_partition_may_be_generators(cluster: Cluster) -> None:
    s3 = cluster.nodes[2]
    with cluster.partition((node for node in cluster.nodes if node is not s3), [s3]) as fault:
        assert len(fault.edges) == 4


def test_the_services_of_an_agent_may_be_a_generator(cluster: Cluster) -> None:
    agent = cluster.agent("shop", services=(f"orders-{number}" for number in range(3)))
    assert len(agent.services) == 3


@pytest.mark.cluster(nodes=np.int64(2), time_scale=np.float32(0.0625))
def test_cluster_arguments_may_be_numpy_numbers(cluster: Cluster) -> None:
    """Such numbers often come from a table of test cases."""
    assert len(cluster.nodes) == 2


@pytest.mark.cluster(cp=1)
def test_cp_accepts_1_for_true(cluster: Cluster) -> None:
    assert cluster.wait_leader(within_s=600) in cluster.nodes


def test_restart_raises_if_the_node_exits(cluster_factory: ClusterFactory, tmp_path: Path) -> None:
    broken = tmp_path / "broken"
    program = f"import os, sys\nif os.path.exists({str(broken)!r}): sys.exit('no disk')\n{SERVE}"
    cluster = cluster_factory(
        nodes=2, program=ExternalProgram(Command([sys.executable, "-c", program, "{port}"]))
    )
    broken.touch()
    with pytest.raises(ProcessDied, match="no disk"):
        cluster.nodes[0].restart()


class Migrated(TcpOpen):
    """A readiness check that overrides `holds`."""

    def holds(self, node: Any) -> bool:
        """Return True some time after the server has started to listen."""
        return super().holds(node) and node.has_logged("migrated")


class Warm(TcpOpen):
    """A readiness check that overrides `missing`."""

    def missing(self, node: Any) -> Any:
        """Return a view until the node is ready, and then None."""
        return super().missing(node) or (None if node.has_logged("migrated") else View(ready=False))


@pytest.mark.parametrize("check", [Migrated(), Warm()], ids=["holds", "missing"])
def test_custom_readiness_check_is_used(cluster_factory: ClusterFactory, check: TcpOpen) -> None:
    """The server listens at once, but is ready only when it logs a line."""
    program = f"from threading import Timer; Timer(0.3, print, ['migrated']).start(){SERVE}"
    command = Command([sys.executable, "-uc", program, "{port}"])
    (node,) = cluster_factory(nodes=1, program=ExternalProgram(command, ready=check)).nodes
    assert "migrated" in node.log.lines()


def bind_released_calls(released: inspect.Signature, today: inspect.Signature) -> None:
    """Raise TypeError unless today's signature accepts the released arguments, by position and by name."""
    variadic = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    parameters = [parameter for parameter in released.parameters.values() if parameter.kind not in variadic]
    required = [parameter for parameter in parameters if parameter.default is parameter.empty]
    for passed in (required, parameters):
        names = [parameter.name for parameter in passed]
        keyword_only = [parameter.name for parameter in passed if parameter.kind is parameter.KEYWORD_ONLY]
        positional = [name for name in names if name not in keyword_only]
        today.bind(*positional, **dict.fromkeys(keyword_only))
        today.bind(**dict.fromkeys(names))


def parse_signature(text: str) -> inspect.Signature:
    """Parse the part of a line in `members.txt` that follows the opening parenthesis."""
    return signature_of(eval(f"lambda {text.removesuffix(')')}: 0"))


def test_classes_have_all_members_that_the_last_release_documents() -> None:
    """Every released call still binds. `Program` is left out, because users implement it and we call it."""
    today = dict(line.partition("(")[::2] for line in members.all_offered())
    for line in members.KEPT.read_text().splitlines():
        name, _, released = line.partition("(")
        if not name.startswith("Program."):
            assert name in today
            if released:
                bind_released_calls(parse_signature(released), parse_signature(today[name]))


# Histories, and the programs that read them.


def written(path: Path, value: object) -> History:
    """Return the history of a register to which a value is written, and from which it is then read."""
    with HistoryWriter(path) as writer:
        for process, f in enumerate(("write", "read")):
            writer.write(process, Kind.INVOKE, Call(f=f, key="k", value=value if f == "write" else None))
            writer.write(process, Kind.OK, Call(f=f, key="k", value=value))
    return read_history(path)


@pytest.mark.parametrize(
    "value", [math.inf, math.nan, json.loads("[" * 150 + "]" * 150)], ids=["infinity", "nan", "nested"]
)
def test_every_value_that_was_written_to_a_history_is_read(tmp_path: Path, value: object) -> None:
    """The value must equal itself, or the checker would report it as lost."""
    history = written(tmp_path / "history.jsonl", value)
    assert check_linearizable(history.operations, MODELS["register"]).verdict is Verdict.YES


def test_the_operations_of_a_history_behave_like_a_tuple(tmp_path: Path) -> None:
    """They can be concatenated, compared and hashed."""
    first, second = written(tmp_path / "one.jsonl", 5), read_history(tmp_path / "one.jsonl")
    write, read = first.operations
    assert first == second
    assert hash(first) == hash(second)
    assert first.operations == (write, read)
    assert first.operations + second.operations[:1] == (write, read, write)
    assert (read, *first.operations) == (read,) + first.operations  # noqa: RUF005 - as a program may have it


def test_a_json_object_is_a_sequence_of_its_pairs(tmp_path: Path) -> None:
    """The pairs are sorted by name."""
    value: Any = written(tmp_path / "history.jsonl", {"b": 2, "a": 1}).operations[0].value
    assert value[0] == ("a", 1)
    assert tuple(value) == (("a", 1), ("b", 2))


def test_a_read_without_a_value_has_read_null(tmp_path: Path) -> None:
    """Many JSON writers omit null fields."""
    path = tmp_path / "history.jsonl"
    lines = [
        {"index": n, "process": 1, "type": kind, "f": "read", "key": "k", "time_ns": n}
        for n, kind in enumerate(("invoke", "ok"))
    ]
    path.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    assert check_linearizable(read_history(path).operations, MODELS["register"]).verdict is Verdict.YES
