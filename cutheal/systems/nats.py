"""NATS with JetStream."""

import json
import signal
from base64 import b64decode
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cutheal import Clients, Command, ExternalProgram, HostPort, Node, NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.nats_wire import NatsWire
from cutheal.systems.nats_config import as_nats_config
from cutheal.systems.nats_start_race import restart_mute_server
from cutheal.systems.ready_made import (
    OWN_NAME,
    ReadyMade,
    free_port,
    host_of,
    majority_problem,
    only_key,
)
from cutheal.systems.settings import (
    all_problems,
    flattened,
    is_off,
    is_on,
    reserved_problem,
)
from cutheal.systems.software import Installation, Software

SOFTWARE = Software(
    name="NATS", executables=["nats-server"], install="apt install nats-server", oldest=(2, 9)
)

ROUTE_PORT = 6222
REPLICAS_MAX = 5
NO_SUCH_MESSAGE = 10037

LOCKED_OUT = (
    "Authorization Violation|Permissions Violation|Maximum Payload|maximum control line|requires TLS"
    "|not enabled for account|insufficient storage"
)
"""The refusals that only other settings can end."""


@dataclass(frozen=True)
class Nats(ReadyMade):
    """Three NATS servers with JetStream. Each stream has its own leader, and its name is the `key`.

    `settings` are those of the configuration file, nested or with dotted names. See `ReadyMade` for the rest.

    A duration such as "2m" needs no inner quotes. cutheal enables JetStream and the monitoring port. A
    switchover makes the stream's leader step down. A server of NATS 2.10 can lose a race at its start, and
    then never sends a Raft message. cutheal restarts such a server, and says so.

    Example:
        @pytest.mark.cluster(program=Nats(settings={"jetstream.sync_interval": "always"}), speed=5)
        async def test_failover(cluster):
            jetstream = (await nats.connect(cluster.url)).jetstream()
            await jetstream.add_stream(name="orders", num_replicas=3)
            cluster.fail_over(key="orders")
    """

    name = "NATS"
    any_node_takes_writes = True
    client_errors = ("nats.errors:Error",)
    rejection = r"(?<=nats\.conf):\d+:\d+: .*|^nats-server: (?!.*nats\.conf).*"
    last_words = r"(?<=\[FTL\] ).*"
    reserved = (
        "port",
        "host",
        "listen",
        "http_port",
        "server_name",
        "cluster.routes",
        "jetstream.store_dir",
    )
    takes_lists = True
    _main_signal = signal.SIGINT  # This is the ExecStop of Debian's unit.

    def _takes_none(self, name: str) -> bool:
        return False

    def _settings_problem(self) -> str | None:
        problems = []
        if any(
            is_off(self._setting(name)) for name in ("jetstream", "jetstream.enabled", "jetstream.enable")
        ):
            problems.append("jetstream has to stay enabled, because only its streams have leaders")
        if str(self._setting("http_base_path", "")).strip("/"):
            problems.append("http_base_path has to stay /, because cutheal finds the leaders there")
        port = str(free_port(8222))
        moved = [
            name for name in ("http", "monitor_port") if not str(self._setting(name, port)).endswith(port)
        ]
        return all_problems(*problems, reserved_problem(moved))

    def installation(self) -> Installation:
        return self._find(SOFTWARE)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port = self._names(prefix, "nats"), free_port(4222)
        routes = {
            "cluster.name": OWN_NAME,
            "cluster.listen": f"{{host}}:{ROUTE_PORT}",
            "cluster.routes": [f"nats://{host_of(name)}:{ROUTE_PORT}" for name in names],
        }
        settings = {
            "server_name": "{name}",
            "port": port,
            "client_advertise": "{address}",
            "http_port": free_port(8222),
            "jetstream.store_dir": "{data_dir}/data",
            **(routes if self.nodes > 1 else {}),
            **flattened(self.settings),
        }
        if is_on(settings.get("jetstream")):
            del settings["jetstream"]  # It would replace the section that has the directory.
        command = Command(
            [str(self.installation().server), "--config", "nats.conf"],
            files={"nats.conf": as_nats_config(settings)},
            netns=True,
            port=port,
        )
        return dict.fromkeys(names, self._program(command, _connect, leader=_leads_stream, timeout_s=4))

    def url(self, addresses: Sequence[HostPort]) -> str:
        return f"nats://{addresses[0]}"  # The server tells a client about the others.

    def primary_url(self, address: HostPort) -> str:
        return self.url([address])

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        if _leads_stream(old.api, key or OWN_NAME):
            old.api.request(f"$JS.API.STREAM.LEADER.STEPDOWN.{key or OWN_NAME}")
        return True

    def form(self, nodes: Sequence[Node]) -> str | None:
        if restarted := restart_mute_server(nodes):
            return restarted
        for node in nodes:
            node.api.monitor.get("/healthz")
            if len(node.api.monitor.document("/varz").get("connect_urls", [node])) < len(nodes):
                return f"{node.name} has no route to some server"
        replicas = min(len(nodes), REPLICAS_MAX)
        if not any(OWN_NAME in _streams(node.api) for node in nodes):
            config = {"name": OWN_NAME, "subjects": [f"{OWN_NAME}.>"], "num_replicas": replicas}
            with self._giving_up_on(LOCKED_OUT):
                nodes[0].api.request(f"$JS.API.STREAM.CREATE.{OWN_NAME}", config)
        for node in nodes:
            for name, stream in _streams(node.api).items():
                group = stream.get("cluster", {})
                if len(nodes) > 1 and not group.get("leader"):
                    return f"{node.name} knows no leader of the stream {name}"
                if group.get("leader") == node.name and not all(
                    peer["current"] for peer in group.get("replicas", [])
                ):
                    return f"a replica of the stream {name} is not current"
        return None

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        for node in (leader, *others):  # Each server has to know the way to the leaders.
            node.api.request(f"{OWN_NAME}.written", "written")
            node.api.request(f"$JS.API.STREAM.INFO.{key or OWN_NAME}")

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        for name in (key or OWN_NAME, OWN_NAME):
            group = old.api.request(f"$JS.API.STREAM.INFO.{name}").get("cluster", {})
            replicas = [group.get("leader", old.name), *(peer["name"] for peer in group.get("replicas", []))]
            if len(replicas) < 3:
                return f"the stream {name} has num_replicas={len(replicas)}, but needs 3 to lose one"
            if problem := majority_problem(f"replicas of the stream {name}", replicas, others):
                return problem
        return majority_problem("servers", self._names(old.name.rpartition("nats")[0], "nats"), others)

    def default_key(self, nodes: Sequence[Node]) -> str:
        return only_key("streams", [name for node in nodes for name in _streams(node.api)])

    def clients(self) -> Clients:
        return Clients(connect=_connect, store={"set": {"add": _publish, "read": _read_all}}, is_log=True)


def _connect(node: NodePlan) -> NatsWire:
    return NatsWire(free_port(8222), node)


def _streams(api: NatsWire) -> dict[str, Any]:
    """Return what a server itself knows about the streams that it has a replica of."""
    accounts = api.monitor.document("/jsz?streams=true").get("account_details") or []
    return {stream["name"]: stream for account in accounts for stream in account.get("stream_detail") or []}


def _leads_stream(api: NatsWire, stream: str = OWN_NAME) -> bool:
    found = _streams(api).get(stream)
    return found is not None and (found.get("cluster") or {"leader": api.name}).get("leader") == api.name


def _publish(api: NatsWire, key: str, value: int) -> None:
    api.request(f"{OWN_NAME}.{key}", value)


def _read_all(api: NatsWire, key: str) -> list[int]:
    """Read up to a marker. Its acknowledgment shows that the leader has every earlier message."""
    if OWN_NAME not in (api.request("$JS.API.STREAM.NAMES")["streams"] or []):
        return []  # This is a definite result: the whole stream has been lost.
    end = api.request(f"{OWN_NAME}.marker", "end")["seq"]
    numbers = range(end, 0, -1)
    values = []
    for number, response in zip(
        numbers,
        api.request_each(f"$JS.API.STREAM.MSG.GET.{OWN_NAME}", ({"seq": number} for number in numbers)),
        strict=True,
    ):
        if "error" not in response:
            if response["message"]["subject"] == f"{OWN_NAME}.{key}":
                values.append(json.loads(b64decode(response["message"]["data"])))
        elif number == end or response["error"].get("err_code") != NO_SUCH_MESSAGE:
            raise ServerError(f"message {number}: {response['error']['description']}")
    return values
