"""Another user of the machine reaches neither the ports nor the files of a ready-made system."""

from contextlib import closing

import psutil
import pytest

from cutheal.harness.cluster.session import Session, SessionOptions
from cutheal.harness.resolver.clusters import resolve
from cutheal.systems import MySQL, Postgres, Redis
from tests.doubles.other_user import STRANGER, needs_root, response_to, run_as
from tests.systems.contract import require

pytestmark = pytest.mark.takes_long

FIRST_WORDS = {Redis: b"PING\r\n", Postgres: bytes.fromhex("0000000804d2162f"), MySQL: b""}
"""What makes each server respond. That for PostgreSQL asks for TLS."""


@needs_root
@pytest.mark.parametrize("netns", [False, True], ids=["proxy mode", "namespace mode"])
@pytest.mark.parametrize("system", FIRST_WORDS)
def test_only_allowed_users_reach_a_server(cluster_factory, system, netns):
    cluster = cluster_factory(program=require(system(1, netns=netns)))
    (node,) = cluster.nodes
    for address in (cluster.primary_address, node.address, node.state.local_plan.address):
        assert response_to(0, address, FIRST_WORDS[system])
        assert response_to(STRANGER, address, FIRST_WORDS[system]) == b""
    sockets = [f"{node.data_dir}.socket"] * (not netns)
    for path in (node.data_dir, node.log.path, *sockets):
        assert run_as(0, "test", "-r", path).returncode == 0
        assert run_as(STRANGER, "test", "-r", path, "-o", "-x", path).returncode == 1


def toxiproxies(session):
    processes = psutil.Process(session._launcher.pid).children(recursive=True)
    return [process for process in processes if process.name().startswith("toxiproxy")]


@pytest.mark.usefixtures("link_server")
@pytest.mark.parametrize(("links", "expected"), [("auto", "embedded"), ("toxiproxy", "toxiproxy")])
def test_toxiproxy_runs_beside_a_system_only_if_it_is_asked_for(tmp_path, links, expected):
    options = SessionOptions(
        directory=tmp_path / "run" / "worker", run_directory=tmp_path / "run", links=links
    )

    def backend_of(spec):
        with closing(session.cluster(spec, owner="test")) as cluster:
            assert bool(toxiproxies(session)) is (cluster.links.server.backend == "toxiproxy")
            assert session.link_backend.name == cluster.links.server.backend
            return cluster.links.server.backend

    with closing(Session(options)) as session:
        assert backend_of(resolve(nodes=1)) == "toxiproxy"
        assert backend_of(resolve(nodes={"db": require(Redis(netns=False))})) == expected
        assert backend_of(resolve(nodes=1)) == "toxiproxy"
        assert session.leaks() == []
