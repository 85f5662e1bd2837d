"""ZooKeeper."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cutheal import Clients, Command, ExternalProgram, HostPort, Node, NodePlan, Refused
from cutheal.systems import java
from cutheal.systems.admin.zookeeper_wire import ZooKeeperWire
from cutheal.systems.ready_made import (
    OWN_NAME,
    Functions,
    ReadyMade,
    free_port,
    host_of,
    majority_problem,
)
from cutheal.systems.settings import (
    as_lines,
)
from cutheal.systems.software import Installation, Software, client_library

SOFTWARE = Software(
    name="ZooKeeper",
    executables=["zkServer.sh"],
    install="apt install zookeeper",
    oldest=(3, 6),
    directories=["/usr/share/zookeeper/bin", "/opt/*zookeeper*/bin"],
    # Without an empty configuration, the script would create the `dataDir` of the default one.
    version_arguments=["version", "/dev/null"],
)

DEBIAN_LOGGING = "-Xbootclasspath/a:/usr/share/java/slf4j-api.jar:/usr/share/java/slf4j-simple.jar"
"""Without these libraries, Debian's ZooKeeper logs nothing."""

START = """#!/bin/sh
mkdir -p data && echo "$1" > data/myid
exec "$2" start-foreground "$PWD/zoo.cfg"
"""

RESPONSE_WITHIN_REAL_S = 2


@dataclass(frozen=True)
class ZooKeeper(ReadyMade):
    """A ZooKeeper ensemble of three servers. `settings` are those of zoo.cfg. See `ReadyMade` for the rest.

    cutheal sets `tickTime=2000`, `initLimit=10` and `syncLimit=5` as ZooKeeper's manual does,
    `maxClientCnxns=0` and `admin.enableServer=false`, and allows all four-letter commands. Java gets a heap
    of 512 MB, the serial collector, and no optimizing compiler. In `cluster.check`, a write precedes each
    read.

    Example:
        @pytest.mark.cluster(program=ZooKeeper())
        def test_failover(cluster):
            client = KazooClient(cluster.url)
            client.start()
            cluster.fail_over()
            client.retry(client.create, "/orders")
    """

    name = "ZooKeeper"
    any_node_takes_writes = True
    client_errors = ("kazoo.exceptions:KazooException", "kazoo.handlers.threading:KazooTimeoutError")
    rejection = (
        r"(?<=Caused by: )java.lang.(NumberFormat|IllegalArgument)Exception.*"
        r"|(?<=\$ConfigException: )(?!Error processing).*"
    )
    last_words = r"(?<=exiting abnormally\n)(?!.*Error processing).*"
    reserved = ("clientport", "clientportaddress", "datadir", "4lw.commands.whitelist")

    def installation(self) -> Installation:
        java.find_java()  # The script that prints the version needs it.
        return self._find(SOFTWARE)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port, script = self._names(prefix, "zk"), free_port(2181), self.installation().server
        settings = {
            "tickTime": 2000,  # These three have no defaults, and are those of the manual.
            "initLimit": 10,
            "syncLimit": 5,
            "dataDir": "./data",
            "clientPort": port,
            "maxClientCnxns": 0,  # All of the test's connections come from one address.
            "admin.enableServer": False,
            "4lw.commands.whitelist": "*",
            **{f"server.{number}": f"{host_of(name)}:2888:3888" for number, name in enumerate(names, 1)},
            **self.settings,
        }
        is_debian = script.resolve().is_relative_to(Path("/usr/share/zookeeper"))
        flags = " ".join([*java.OPTIONS, *([DEBIAN_LOGGING] if is_debian else [])])
        argv_of = {name: ["./start", str(number), str(script)] for number, name in enumerate(names, 1)}
        command = Command(
            argv_of[names[0]],
            argv_of=argv_of,
            files={"start": START, "zoo.cfg": as_lines(settings)},
            env={"JVMFLAGS": flags, "JMXDISABLE": "true", "ZOO_LOG_DIR": "{data_dir}"},
            netns=True,
            port=port,
        )
        server = self._program(command, ZooKeeperWire, ready=_serves, leader=_is_leader, timeout_s=10)
        return dict.fromkeys(names, server)

    def url(self, addresses: Sequence[HostPort]) -> str:
        return ",".join(map(str, addresses))

    def primary_url(self, address: HostPort) -> str:
        return self.url([address])

    def form(self, nodes: Sequence[Node]) -> str | None:
        with self._giving_up_on("authentication"):
            for node in nodes:
                node.api.write()  # A follower responds when it has applied it, and so all earlier writes.
        return None

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        leader.api.write()

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        names = {node.host: node.name for node in others}
        hosts = re.findall(r"^server\.\d+=([^:]+):.*participant", old.api.command("conf"), re.MULTILINE)
        return majority_problem("voting servers", [names.get(host, host) for host in hosts], others)

    def clients(self) -> Clients:
        client_library("kazoo.client", "kazoo")
        elements: Functions = {"setup": Session.create, "add": Session.add, "read": Session.children}
        register: Functions = {
            "setup": Session.create,
            "read": Session.read,
            "write": Session.write,
            "cas": Session.swap,
        }
        return Clients(connect=Session, store={"set": elements, "register": register})


class Session:
    """A connection of `cluster.check`. `client` is a started `KazooClient` that knows only one server."""

    def __init__(self, node: NodePlan) -> None:
        self._errors = client_library("kazoo.exceptions", "kazoo")
        self.client = client_library("kazoo.client", "kazoo").KazooClient(node.address, timeout=40)
        self.client.start(RESPONSE_WITHIN_REAL_S)

    def close(self) -> None:
        """End the session."""
        self.client.stop()
        self.client.close()

    def create(self, keys: Sequence[str]) -> None:
        """Create an empty node for each key."""
        for key in keys:
            self._call("ensure_path", key)

    def add(self, key: str, value: int) -> None:
        """Add an element, as a child of the key's node."""
        self._call("create", f"{key}/{value}")

    def children(self, key: str) -> Any:
        """Return all elements."""
        self._catch_up()
        return self._call("get_children", key)

    def read(self, key: str) -> str | None:
        """Return the value of a register."""
        self._catch_up()
        return self._call("get", key)[0].decode() or None

    def write(self, key: str, value: object, version: int = -1) -> None:
        """Set a register."""
        self._call("set", key, str(value).encode(), version)

    def swap(self, key: str, values: Sequence[Any]) -> None:
        """Set a register if it has the expected value."""
        old, new = values
        data, status = self._call("get", key)
        if data.decode() != ("" if old is None else str(old)):
            raise Refused(f"{key} is not {old!r}")
        try:
            self.write(key, new, status.version)
        except self._errors.BadVersionError:
            raise Refused(f"{key} has changed") from None

    def _catch_up(self) -> None:
        """Make the next read linearizable. ZooKeeper's manual says that only a write does, not `sync`."""
        self.client.set_async(f"/{OWN_NAME}", b"").get(timeout=RESPONSE_WITHIN_REAL_S)

    def _call(self, method: str, key: str, *arguments: object) -> Any:
        pending = getattr(self.client, f"{method}_async")(f"/{OWN_NAME}/{key}", *arguments)
        return pending.get(timeout=RESPONSE_WITHIN_REAL_S)


def _serves(api: ZooKeeperWire) -> bool:
    return "Mode: " in api.command("srvr")


def _is_leader(api: ZooKeeperWire) -> bool:
    status = api.command("srvr")
    return "Mode: leader" in status or "Mode: standalone" in status
