"""Nodes that start after others, steps that form a cluster, and nodes that are added later."""

import re
import sys
from dataclasses import replace

import pytest

from cutheal import Command, ExternalProgram, LogLine, NodeDied, ProgramError, Unsupported
from cutheal.harness.cluster.reuse import search_reuse
from cutheal.harness.cluster.reuse.modes import ReuseMode
from cutheal.harness.resolver.clusters import resolve
from tests.cluster.conftest import session
from tests.programs.never_ready import match_timeout

__all__ = ["session"]

SERVE = f"exec {sys.executable} -m http.server --bind {{host}} {{port}}"
CONNECTS_ONCE = """
import signal, sys, urllib.request
urllib.request.build_opener(urllib.request.ProxyHandler(dict())).open(sys.argv[1])
print("connected")
signal.pause()
"""


def server(script=SERVE, *, netns=True, **options):
    return ExternalProgram(Command(["sh", "-c", script], netns=netns), **{"boot_real_s": 120} | options)


def application(path="/", **options):
    command = Command([sys.executable, "-c", CONNECTS_ONCE, f"http://{{links[db]}}{path}"], netns=True)
    return ExternalProgram(command, ready=LogLine("connected"), boot_real_s=120, **options)


SLOW = server(f"sleep 1; {SERVE}")


def test_an_application_starts_once_its_database_is_ready(cluster_factory):
    cluster = cluster_factory(nodes={"app": application(after=["db"]), "db": SLOW})
    assert [(node.name, node.condition) for node in cluster.nodes] == [("app", "running"), ("db", "running")]


def test_an_application_that_starts_too_early_gets_a_hint(cluster_factory):
    with pytest.raises(NodeDied, match=r'after=\["db"\]'):
        cluster_factory(nodes={"app": application(), "db": server("exec sleep 600")})


def test_an_unrelated_crash_at_the_start_gets_no_such_hint(cluster_factory):
    with pytest.raises(NodeDied) as died:
        cluster_factory(nodes={"app": server("echo no such option; exit 2"), "db": server("exec sleep 600")})
    assert "after=" not in str(died.value)


@pytest.mark.parametrize("netns", [False, True], ids=["proxies", "namespaces"])
def test_one_node_of_a_program_can_start_before_the_others(cluster_factory, netns):
    script = f"if [ {{name}} = s2 ]; then sleep 1; touch ../first; fi; test -e ../first && {SERVE}"
    cluster = cluster_factory(program=server(script, netns=netns, after=["s2"]))
    assert [node.name for node in cluster.nodes if node.api.get("/").ok] == ["s1", "s2", "s3"]


def test_a_dependency_that_never_gets_ready_is_named_with_its_log(cluster_factory):
    def start(boot_real_s):
        stuck = server("echo replaying the log; exec sleep 600", boot_real_s=boot_real_s)
        cluster_factory(nodes={"db": stuck, "app": server(after=["db"], boot_real_s=boot_real_s)})

    assert match_timeout(start, re.compile(r"(?s)db.*app.*replaying the log").search)


@pytest.mark.parametrize(
    ("afters", "named"), [({"a": ["b"], "b": ["a"]}, "starting a"), ({"a": ["dbb"], "b": []}, "dbb")]
)
def test_an_impossible_order_is_refused(cluster_factory, afters, named):
    with pytest.raises(ProgramError, match=named):
        cluster_factory(nodes={name: server(after=after) for name, after in afters.items()})


@pytest.mark.parametrize("options", [{"after": "db"}, {"form": "replSetInitiate"}])
def test_invalid_arguments_are_refused(options):
    with pytest.raises(ProgramError, match=next(iter(options))):
        server(**options)


def form(cluster, nodes):
    """Give each node a file that lists all of them, once for each call."""
    assert "app" not in [node.name for node in cluster.nodes]
    for node in nodes:
        assert node.api.get("/").ok
        with (node.data_dir / "members").open("a") as members:
            print(*(member.name for member in nodes), file=members)


FORMED = {
    "db": server(form=form),
    "replica": server(f"sleep 1; {SERVE}", form=form, after=["db"]),
    "app": application("/members", after=["db"]),
}


def test_a_system_is_formed_once_before_the_nodes_that_wait_for_it(cluster_factory):
    cluster = cluster_factory(nodes=FORMED)
    cluster["db"].restart()
    assert cluster["db"].api.get("/members").text == "db replica\n"


def test_a_search_reuses_a_formed_cluster_but_never_restores_it(session, monkeypatch):
    monkeypatch.setattr(search_reuse, "SLOW_START_REAL_S", 0.0)
    session.reuse.mode = ReuseMode.KEEP_DATA
    spec = resolve(nodes=FORMED)
    assert session.reuse.keep(session.cluster(spec, owner="first")) is None
    second = session.cluster(spec, owner="second")
    assert (second.is_quick, second["db"].api.get("/members").text) == (True, "db replica\n")
    session.reuse.mode = ReuseMode.RESTORE_DATA
    assert "form=" in session.reuse.keep(second)


def test_a_search_restores_a_cluster_in_its_order(session, monkeypatch):
    monkeypatch.setattr(search_reuse, "SLOW_START_REAL_S", 0.0)
    session.reuse.mode = ReuseMode.RESTORE_DATA
    spec = resolve(nodes={"app": application(after=["db"]), "db": SLOW})
    first = session.cluster(spec, owner="first")
    pid = first["app"].pid
    assert session.reuse.keep(first) is None
    second = session.cluster(spec, owner="second")
    assert second.is_quick
    assert second["app"].pid != pid
    assert second["app"].has_logged("connected")


@pytest.mark.parametrize("netns", [False, True], ids=["proxies", "namespaces"])
def test_a_node_of_any_program_can_be_added_and_removed(cluster_factory, netns):
    script = f"echo {{peers}} > peers; sleep 0.3; {SERVE}"
    cluster = cluster_factory(program=server(script, netns=netns), nodes=1, grow_to=2)
    s2 = cluster.add_node()
    assert s2.api.get("/peers").text.strip() == s2.plan.links["s1"]
    with cluster.isolate(s2, "refuse"):
        pass
    cluster.remove_node("s1")
    assert cluster.nodes == [s2]


def test_adding_a_node_says_what_is_missing(cluster_factory):
    with pytest.raises(Unsupported, match="grow_to="):
        cluster_factory(program=server(), nodes=1).add_node()
    with pytest.raises(Unsupported, match="like="):
        cluster_factory(nodes={"db": server(), "web": server(boot_real_s=30)}, grow_to=3).add_node()


class ClientError(Exception):
    pass


def refuse(_api):
    raise ClientError


def test_a_readiness_check_that_raises_a_librarys_error_gets_a_hint(cluster_factory):
    with pytest.raises(ClientError) as error:
        cluster_factory(program=server(ready=refuse), nodes=1)
    assert "no_answer=(ClientError,)" in error.value.__notes__[-1]


def test_a_node_without_a_port_is_not_blamed_for_one(cluster_factory):
    worker = server(f"exec {sys.executable} -m http.server 9000", ready=LogLine("Serving"))
    for program in (worker, replace(worker, ready=lambda _: True)):
        cluster = cluster_factory(program=program, nodes=1)
        cluster["s1"].log.wait_for("Serving")
        assert cluster.describe().nodes[0].misplaced == ""
