"""Programs that people wrote for an earlier release, by what its pages offered, still do what they did."""

import inspect
import json
import math
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from harness.history_reader import read_history

from cutheal import Cluster, ProcessDied, TcpOpen
from cutheal.fixtures.clusters import ClusterFactory
from cutheal.harness.programs.protocol import View
from harness.checkers import MODELS, Verdict, check_linearizable
from harness.history import Call, History, HistoryWriter, Kind
from harness.programs import Command, ForeignProgram, Wsgi
from tests.released import members
from tests.released.answers import make_app

SERVE = """
import sys
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), SimpleHTTPRequestHandler).serve_forever()
"""


def test_the_sides_of_a_partition_may_be_generators(cluster: Cluster) -> None:
    """What yields its nodes once is a list of nodes."""
    s3 = cluster.nodes[2]
    with cluster.partition((node for node in cluster.nodes if node is not s3), [s3]) as fault:
        assert len(fault.edges) == 4


def test_the_services_of_an_agent_may_be_a_generator(cluster: Cluster) -> None:
    """Their names are read once."""
    agent = cluster.agent("shop", services=(f"orders-{number}" for number in range(3)))
    assert len(agent.services) == 3


@pytest.mark.cluster(nodes=np.int64(2), time_scale=np.float32(0.0625))
def test_a_cluster_is_described_by_numbers_of_numpy(cluster: Cluster) -> None:
    """As they come from a table of cases."""
    assert len(cluster.nodes) == 2


@pytest.mark.cluster(cp=1)
def test_a_cluster_has_cp_by_a_one(cluster: Cluster) -> None:
    """Python itself takes it for True."""
    assert cluster.wait_leader(within_s=600) in cluster.nodes


@pytest.mark.parametrize("path", ["/packed", "/latin", "/session", "/choosy"])
def test_data_are_read_as_a_browser_would(cluster_factory: ClusterFactory, path: str) -> None:
    """Packed, in another code page, to whom has a cookie, to whom takes anything."""
    cluster = cluster_factory(nodes=2, program=ForeignProgram(Wsgi(make_app), data=path))
    for _ in range(3):  # the first answer decides how the next ones are asked for
        assert [view.data for view in cluster.views().values()] == [{"tea": ("thé",)}, {"tea": ("thé",)}]


def test_a_restart_that_fails_says_so(cluster_factory: ClusterFactory, tmp_path: Path) -> None:
    """Once a later wait did. `restart` waits for the node since then, as the page on upgrading says."""
    broken = tmp_path / "broken"
    program = f"import os, sys\nif os.path.exists({str(broken)!r}): sys.exit('no disk')\n{SERVE}"
    cluster = cluster_factory(
        nodes=2, program=ForeignProgram(Command([sys.executable, "-c", program, "{port}"]))
    )
    broken.touch()
    with pytest.raises(ProcessDied, match="no disk"):
        cluster.nodes[0].restart()


class Migrated(TcpOpen):
    """A check as those of releases up to cab698f: its method was `holds`."""

    def holds(self, node: Any) -> bool:
        """Be satisfied later than the server listens."""
        return super().holds(node) and node.has_logged("migrated")


class Warm(TcpOpen):
    """A check as those of release 13e696d."""

    def missing(self, node: Any) -> Any:
        """Say what there is to see as long as it is missing."""
        return super().missing(node) or (None if node.has_logged("migrated") else View(ready=False))


@pytest.mark.parametrize("check", [Migrated(), Warm()], ids=["holds", "missing"])
def test_a_readiness_check_of_ones_own_is_asked(cluster_factory: ClusterFactory, check: TcpOpen) -> None:
    """By whichever method it overrides: the server listens at once, and is ready when it says so."""
    program = f"from threading import Timer; Timer(0.3, print, ['migrated']).start(){SERVE}"
    command = Command([sys.executable, "-uc", program, "{port}"])
    (node,) = cluster_factory(nodes=1, program=ForeignProgram(command, ready=check)).nodes
    assert "migrated" in node.log.lines()


def bound(released: inspect.Signature, today: inspect.Signature) -> None:
    """Call what is offered today as a released program may, by places and by names. Raises TypeError."""
    ones = [
        one for one in released.parameters.values() if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)
    ]
    needed = [one for one in ones if one.default is one.empty]
    for given in (needed, ones):
        named = {one.name: one for one in given}
        by_place = [one for one in given if one.kind is not one.KEYWORD_ONLY]
        today.bind(*by_place, **{name: one for name, one in named.items() if one not in by_place})
        today.bind(**named)


def test_classes_have_all_members_that_a_release_has_offered() -> None:
    """Each can be called as it could; a `Program` is left out, for others write it, and we call it."""
    today = dict(line.partition("(")[::2] for line in members.all_offered())
    for line in members.KEPT.read_text().splitlines():
        name, _, released = line.partition("(")
        if not name.startswith("Program."):
            assert name in today
            if released:
                bound(
                    *(inspect.signature(eval(f"lambda {text[:-1]}: 0")) for text in (released, today[name]))
                )


# Histories, and programs that read them, of earlier releases.


def written(path: Path, value: object) -> History:
    """Write a value and have it read back, as a client of a register."""
    with HistoryWriter(path) as writer:
        for process, f in enumerate(("write", "read")):
            writer.write(process, Kind.INVOKE, Call(f=f, key="k", value=value if f == "write" else None))
            writer.write(process, Kind.OK, Call(f=f, key="k", value=value))
    return read_history(path)


@pytest.mark.parametrize(
    "value", [math.inf, math.nan, json.loads("[" * 150 + "]" * 150)], ids=["infinity", "nan", "nested"]
)
def test_every_value_that_was_written_to_a_history_is_read(tmp_path: Path, value: object) -> None:
    """And is equal to itself, or else the register would have lost it."""
    history = written(tmp_path / "history.jsonl", value)
    assert check_linearizable(history.operations, MODELS["register"]).verdict is Verdict.YES


def test_the_operations_of_a_history_are_as_good_as_a_tuple(tmp_path: Path) -> None:
    """They can be added up, compared and hashed."""
    one, other = written(tmp_path / "one.jsonl", 5), read_history(tmp_path / "one.jsonl")
    write, read = one.operations
    assert one == other
    assert hash(one) == hash(other)
    assert one.operations == (write, read)
    assert one.operations + other.operations[:1] == (write, read, write)
    assert (read, *one.operations) == (read,) + one.operations  # noqa: RUF005 - as a program may have it


def test_a_json_object_is_a_tuple_of_its_pairs(tmp_path: Path) -> None:
    """By name, in whatever order they were written; the release after that made a set of them."""
    value: Any = written(tmp_path / "history.jsonl", {"b": 2, "a": 1}).operations[0].value
    assert value[0] == ("a", 1)
    assert tuple(value) == (("a", 1), ("b", 2))
    assert value == frozenset({("b", 2), ("a", 1)})


def test_a_read_without_a_value_has_read_null(tmp_path: Path) -> None:
    """Many a writer of JSON leaves out what is null."""
    path = tmp_path / "history.jsonl"
    lines = [
        {"index": n, "process": 1, "type": kind, "f": "read", "key": "k", "time_ns": n}
        for n, kind in enumerate(("invoke", "ok"))
    ]
    path.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    assert check_linearizable(read_history(path).operations, MODELS["register"]).verdict is Verdict.YES
