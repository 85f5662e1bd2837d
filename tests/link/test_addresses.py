"""What `link` accepts as a server, and the address that it returns."""

import socket
import traceback
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from cutheal import CuthealError, NoServer
from cutheal.harness.link.address import parse_server
from tests.link.ends import assert_silent, exchange, receive


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


@pytest.fixture
def port(listener):
    return listener.getsockname()[1]


@pytest.fixture
def directory():
    """A directory whose path is short enough for a Unix socket."""
    with TemporaryDirectory() as path:
        yield Path(path)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as holder:
        return holder.getsockname()[1]


def test_every_form_of_one_server_leads_to_the_same_link(link, port):
    forms = [
        f"127.0.0.1:{port}",
        ("127.0.0.1", port),
        f" 127.0.0.1:{port}\n",
        f"redis://:pw@127.0.0.1:{port}/0",
    ]
    links = [link(form) for form in forms]
    assert {(each.address, str(each), each.server) for each in links} == {
        (links[0].address, links[0].address, f"127.0.0.1:{port}")
    }
    assert links[0].address == f"127.0.0.1:{links[0].port}" != links[0].server


@pytest.mark.parametrize(
    "url", ["postgresql+psycopg://shop:s%40m@{}/shop?sslmode=disable", "redis://:a,b@{}", "HTTP://{}/a@b#c"]
)
def test_a_url_keeps_everything_but_its_address(link, port, url):
    server = link(url.format(f"127.0.0.1:{port}"))
    assert server.url == url.format(server.address)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("postgresql://127.0.0.1:1/shop?port={}&x=a%20b", "postgresql://127.0.0.1:{0}/shop?port={0}&x=a%20b"),
        ("postgres://db/?host=127.0.0.1&port={}", "postgres://127.0.0.1:{0}/?host=127.0.0.1&port={0}"),
        ("postgres:///?port={}&host=127.0.0.1", "postgres://127.0.0.1:{0}/?port={0}&host=127.0.0.1"),
        ("postgres://db:{}/?hostaddr=127.0.0.1", "postgres://127.0.0.1:{0}/?hostaddr=127.0.0.1"),
        ("mysql+mysqldb://root@localhost:{}/shop", "mysql+mysqldb://root@127.0.0.1:{0}/shop"),
        ("mariadb://localhost/shop?port={}", "mariadb://127.0.0.1:{0}/shop?port={0}"),
        ("http://127.0.0.1:{}/?host=db&port=1", "http://127.0.0.1:{0}/?host=db&port=1"),
    ],
)
def test_no_part_of_a_database_url_leads_around_the_link(link, port, given, expected):
    server = link(given.format(port))
    assert server.server.endswith(f":{port}")
    assert server.url == expected.format(server.port)


def test_a_mysql_url_with_a_unix_socket_is_linked_by_another(link, directory):
    with socket.create_server(str(directory / "my.sock"), family=socket.AF_UNIX):
        server = link(f"mysql://root@localhost/shop?unix_socket={directory}/my.sock")
    assert server.url == f"mysql://root@localhost/shop?unix_socket={server.address}"
    assert server.address != server.server


def test_a_link_that_was_not_given_a_url_has_none(link, port):
    with pytest.raises(ValueError, match=r"\.address"):
        _ = link(("127.0.0.1", port)).url


def test_a_url_without_a_port_means_the_usual_one():
    assert parse_server("postgresql+asyncpg://db/shop").endpoint == ("db", 5432)


def test_localhost_is_kept_and_works_on_all_its_addresses(link, port):
    server = link(f"https://localhost:{port}/")
    assert (server.host, server.url) == ("localhost", f"https://localhost:{server.port}/")
    for *_, address in socket.getaddrinfo("localhost", server.port, type=socket.SOCK_STREAM):
        socket.create_connection(address[:2]).close()
        with link(f"127.0.0.1:{port}").cut("refuse"), pytest.raises(ConnectionRefusedError):
            socket.create_connection(address[:2], timeout=60)


def test_an_ipv6_server_may_stop_and_come_back_while_its_link_is_cut(make_ends, link):
    ends = make_ends(link, socket.create_server(("::1", 0), family=socket.AF_INET6))
    address = ends.listener.getsockname()[:2]
    client, server = ends.pair()
    with ends.link.cut("blackhole"):
        server.sendall(b"bye")
        server.close()
        ends.listener.close()
        assert_silent(client)
    assert receive(client, 100) == b"bye"
    with socket.create_server(address, family=socket.AF_INET6) as ends.listener:
        exchange(*ends.pair())


def test_a_unix_socket_is_linked_by_another_and_can_be_cut(make_ends, link, directory):
    ends = make_ends(link, socket.create_server(str(directory / "s.sock"), family=socket.AF_UNIX))
    client, server = ends.pair()
    with ends.link.cut("lose_requests", matching="INCR"):
        client.sendall(b"INCR")
        assert_silent(server)
    with ends.link.cut("refuse"), pytest.raises(ConnectionRefusedError):
        ends.connect()
    exchange(*ends.pair())
    assert link(directory / "s.sock").address == ends.link.address
    assert link(f"unix://{directory}/s.sock?db=1").url == f"unix://{ends.link.address}?db=1"
    assert link(directory / "s.sock", port=0).host == "127.0.0.1"


def test_a_postgresql_socket_has_the_host_and_port_that_libpq_expects(link, directory):
    with socket.create_server(str(directory / ".s.PGSQL.5433"), family=socket.AF_UNIX):
        server = link(f"postgresql://shop@/shop?host={directory}&port=5433")
    assert server.address == f"{server.host}/.s.PGSQL.{server.port}"
    assert server.url == f"postgresql://shop@/shop?host={server.host}&port=5433"


def test_links_with_different_names_are_independent(link, port):
    web, worker = (link(("127.0.0.1", port), name=name) for name in ("web", "worker"))
    with web.cut("refuse") as fault:
        socket.create_connection((worker.host, worker.port)).close()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((web.host, web.port), timeout=60)
    assert "web" in fault.description
    assert link(("127.0.0.1", port), name="web").address == web.address


def test_a_fixed_port_passes_to_the_next_server_once_its_fixture_has_ended(make_ends, _cutheal_links):  # noqa: PT019
    wanted = free_port()
    for _ in range(2):
        with ExitStack() as fixture:

            def link_to(address, fixture=fixture):
                return fixture.enter_context(_cutheal_links().open(address, port=wanted))

            ends = make_ends(link_to)
            assert ends.link.port == wanted
            exchange(*ends.pair())
            with pytest.raises(CuthealError, match=str(wanted)):
                make_ends(link_to)


def test_a_port_that_is_in_use_is_refused(link, port):
    with pytest.raises(CuthealError, match=str(port)):
        link(("127.0.0.1", port), port=port)


def test_a_server_that_is_not_there_is_refused(link, directory):
    for server in (f"127.0.0.1:{free_port()}", directory / "none.sock"):
        with pytest.raises(NoServer, match=str(server)):
            link(server)


@pytest.mark.parametrize(
    "server",
    [
        "5432",
        "db:99999",
        "postgresql://a:1,b:2/shop",
        "postgresql:///shop?host=a&host=b",
        "postgresql://a/shop?port=1,2",
        "mysql://a/shop?port=99999",
        "shop://127.0.0.1",
        None,
    ],
)
def test_what_names_no_single_server_is_refused(link, server):
    with pytest.raises(ValueError, match="expected"):
        link(server)


@pytest.mark.parametrize(
    "form",
    [
        "host=127.0.0.1 port=1 password={}",
        "shop:{}@tcp(127.0.0.1:1)/shop",
        "shop:{}@127.0.0.1:1",
        "shop:{}",
        "redis://shop:{}@127.0.0.1:1",
        "redis://shop:{}/x@127.0.0.1:1",
        "redis://shop:[{}]@127.0.0.1:1",
        "shop://shop:{}@127.0.0.1",
        "unix://:{}@/nonexistent/redis.sock",
    ],
)
def test_no_error_repeats_the_password(link, form):
    password = "ses" + "ame"
    with pytest.raises((ValueError, NoServer)) as error:
        link(form.format(password))
    assert password not in "".join(traceback.format_exception(error.value))
