"""Parses the server that `link` is given, and rewrites its URL so that it leads through the link.

The input may contain a password, so no error message repeats it.

A URL without a port uses its protocol's default port. In a PostgreSQL or MySQL URL, the query parameters
`host`, `hostaddr`, `port` and `unix_socket` override the host and the port, and are rewritten too.
"""

import ipaddress
import os
import re
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from urllib.parse import SplitResult, parse_qs, quote, unquote, urlsplit

from cutheal.harness.faults.cut import PORT_MAX
from cutheal.harness.faults.node_links import address_text
from cutheal.harness.network.forwarding.relay import SocketAddress
from cutheal.outcomes.errors import CuthealError
from cutheal.output import masking

__tracebackhide__ = True  # pytest would print the arguments of these functions, and with them the password

Server = str | tuple[str, int] | os.PathLike[str]

CONNECT_TIMEOUT_S = 5.0

DEFAULT_PORTS = {
    "amqp": 5672,
    "amqps": 5671,
    "http": 80,
    "https": 443,
    "mariadb": 3306,
    "mongodb": 27017,
    "mysql": 3306,
    "nats": 4222,
    "postgres": 5432,
    "postgresql": 5432,
    "redis": 6379,
    "rediss": 6379,
    "valkey": 6379,
    "ws": 80,
    "wss": 443,
}
"""The ports of URLs that name none. A driver suffix, as in `postgresql+psycopg`, is ignored."""

POSTGRESQL_SOCKET_PREFIX = ".s.PGSQL."

_HOST_AND_PORT = re.compile(r"(?P<host>[\w.-]+|\[[\w:.%]+\]|[0-9a-fA-F:.]+):(?P<port>[0-9]{1,5})")
_POSTGRESQL_SCHEMES = ("postgres", "postgresql")
_MYSQL_SCHEMES = ("mysql", "mariadb")
_BAD_URL = (
    "link: expected a URL with one host and a numeric port; special characters in a password must be "
    "percent-encoded"
)
_FORMS = "'HOST:PORT', (host, port), a URL, or the path of a Unix socket"


class NoServer(CuthealError):
    """Nothing accepts connections at the address that was given to `link`.

    Example:
        with pytest.raises(NoServer):
            link("127.0.0.1:1")
    """


@dataclass(frozen=True, slots=True)
class ServerAddress:
    """The server as the user named it.

    Args:
        endpoint: a host name or IP address with a port, or the path of a Unix socket.
        url: the URL that it was given as, if any.
        may_hold_password: whether an unescaped character may have made part of a password look like the host.
    """

    endpoint: SocketAddress
    url: str | None = field(default=None, repr=False)
    may_hold_password: bool = False

    def __str__(self) -> str:
        return format_address(self.endpoint)

    def resolve(self) -> SocketAddress:
        """Connect to the server once, and return the numeric address at which it accepted.

        Raises:
            NoServer: it does not accept the connection.
        """
        try:
            with connect(self.endpoint, CONNECT_TIMEOUT_S) as connection:
                return self.endpoint if isinstance(self.endpoint, str) else connection.getpeername()[:2]
        except (OSError, UnicodeError) as error:
            where = "the URL's host" if self.may_hold_password else self
            raise NoServer(f"link: cannot connect to {where}: {error}; start the server first") from None

    def loopback_ips(self) -> list[str]:
        """Return the addresses of a loopback name that clients may keep using, and otherwise none."""
        if isinstance(self.endpoint, str):
            return []
        host, port = self.endpoint
        is_mysql = (
            _scheme(urlsplit(self.url)) in _MYSQL_SCHEMES if self.url else port == DEFAULT_PORTS["mysql"]
        )
        if is_mysql and host == "localhost":
            return []  # to MySQL's C library, this name means the server's Unix socket, whatever the port
        ips = [str(info[4][0]) for info in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
        is_local_name = host not in ips and all(ipaddress.ip_address(ip).is_loopback for ip in ips)
        return list(dict.fromkeys(ips)) if is_local_name else []

    def url_through(self, link: SocketAddress) -> str | None:
        """Return the URL with the link's address in place of the server's, or None if there is none."""
        if self.url is None or isinstance(link, str) is not isinstance(self.endpoint, str):
            return None
        parts = urlsplit(self.url)
        parameters = _address_parameters(parts)
        if not isinstance(link, str):
            credentials, at, _ = parts.netloc.rpartition("@")
            url = self.url.replace(f"//{parts.netloc}", f"//{credentials}{at}{format_address(link)}", 1)
            values = {"host": link[0], "hostaddr": link[0], "port": str(link[1])}
            return _with_parameters(url, {name: values[name] for name in parameters})
        if "unix_socket" in parameters:
            return _with_parameters(self.url, {"unix_socket": link})
        if "host" in parameters:
            return _with_parameters(self.url, {"host": str(PurePosixPath(link).parent)})
        return self.url.replace(parts.netloc + parts.path, parts.netloc + quote(link), 1)


def format_address(address: SocketAddress) -> str:
    """Return "HOST:PORT", "[IPV6]:PORT" or a path."""
    return address if isinstance(address, str) else address_text(*address)


def connect(address: SocketAddress, timeout_s: float) -> socket.socket:
    """Open a connection to a TCP or Unix socket. Raises OSError."""
    if not isinstance(address, str):
        return socket.create_connection(address, timeout_s)
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(timeout_s)
        connection.connect(address)
    except OSError:
        connection.close()
        raise
    return connection


def parse_server(server: object) -> ServerAddress:
    """Return the address in a string, a (host, port) pair, a URL or a path.

    Raises:
        ValueError: it is none of these.
    """
    if isinstance(server, os.PathLike):
        return ServerAddress(os.path.abspath(server))  # noqa: PTH100 - keeps symbolic links
    text = _as_text(server).strip()
    masking.learn_from(text)
    if "://" in text or text.startswith("unix:"):
        return _parse_url(text)
    if text.startswith(("/", "./")):
        return ServerAddress(os.path.abspath(text))  # noqa: PTH100
    match = _HOST_AND_PORT.fullmatch(text)
    if match is None or int(match["port"]) > PORT_MAX:
        is_harmless = re.fullmatch(r"[\w.-]*(:[0-9]*)?", text)
        got = repr(text) if is_harmless else "another form (not shown, because it may contain a password)"
        raise ValueError(f"link: expected {_FORMS}, got {got}")
    return ServerAddress((match["host"].strip("[]"), int(match["port"])))


def _as_text(server: object) -> str:
    if isinstance(server, tuple | list):
        # The address of an IPv6 socket has four items.
        return ":".join(map(str, server[:2]))
    if hasattr(server, "render_as_string"):
        # str() of an SQLAlchemy URL replaces the password with asterisks, which would end up in `.url`.
        return str(server.render_as_string(hide_password=False))
    return str(server)


def _parse_url(url: str) -> ServerAddress:
    try:
        parts = urlsplit(url)
        parameters = _address_parameters(parts)
        host = parameters.get("hostaddr") or parameters.get("host") or parts.hostname
        port = int(parameters["port"]) if "port" in parameters else parts.port
    except ValueError:
        raise ValueError(_BAD_URL) from None  # its message quotes the part that could not be parsed
    port = port or DEFAULT_PORTS.get(_scheme(parts))
    if "unix_socket" in parameters:
        return ServerAddress(parameters["unix_socket"], url)
    if host and host.startswith("/") and _scheme(parts) in _POSTGRESQL_SCHEMES:
        return ServerAddress(str(PurePosixPath(host, f"{POSTGRESQL_SOCKET_PREFIX}{port}")), url)
    if not host and parts.path and not {"unix", "socket"}.isdisjoint(parts.scheme.split("+")):
        return ServerAddress(unquote(parts.path), url)
    if not host or "," in host + parts.netloc.rpartition("@")[2] or not 0 <= (port or 0) <= PORT_MAX:
        raise ValueError(_BAD_URL)
    if port is None:
        raise ValueError(f"link: expected a port in the URL, because {parts.scheme}:// has no default port")
    may_hold_password = "@" in parts.path + parts.query + parts.fragment
    return ServerAddress((host, port), url, may_hold_password)


def _scheme(parts: SplitResult) -> str:
    return parts.scheme.partition("+")[0]


def _address_parameters(parts: SplitResult) -> dict[str, str]:
    """Return the query parameters that database clients prefer to the URL's host and port.

    A parameter that is repeated names several servers, and so does the comma that joins its values here.
    """
    names: tuple[str, ...] = ()
    if _scheme(parts) in _POSTGRESQL_SCHEMES:
        names = ("host", "hostaddr", "port")
    elif _scheme(parts) in _MYSQL_SCHEMES:
        names = ("host", "port", "unix_socket")
    return {name: ",".join(values) for name, values in parse_qs(parts.query).items() if name in names}


def _with_parameters(url: str, values: Mapping[str, str]) -> str:
    """Replace the values of query parameters, and keep the spelling of all others."""
    start, separator, query = url.partition("?")
    for name, value in values.items():
        query = re.sub(rf"(^|&){name}=[^&#]*", rf"\g<1>{name}={quote(value)}", query)
    return start + separator + query
