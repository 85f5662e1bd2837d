"""RabbitMQ with quorum queues."""

import json
import re
import secrets
import signal
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

from cutheal import (
    ApiError,
    Clients,
    Command,
    ExternalProgram,
    File,
    HostPort,
    HttpClient,
    Node,
    NodePlan,
    NotInstalled,
)
from cutheal.systems.accounts import WithAccount, literally
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.transport import TIMEOUT_REAL_S, connection, receive, send
from cutheal.systems.ready_made import (
    OWN_NAME,
    free_port,
    majority_problem,
    only_key,
)
from cutheal.systems.settings import (
    as_lines,
)
from cutheal.systems.software import Installation, Software, client_library
from cutheal.systems.versions import numbers_in


class StartScripts(Software):
    """Finds the real start script. The wrapper that packages put on PATH works only for one user."""

    def servers(self, bin_dir: str | Path | None) -> Iterator[Path]:
        return filter(_own_plugin, super().servers(bin_dir))

    def identify(self, server: Path) -> Installation:
        """The script cannot print a version, but the name of the server's own plugin has it."""
        return Installation(self, server, numbers_in(_own_plugin(server) or "")[:3])

    def absent(self, bin_dir: str | Path | None) -> NotInstalled:
        wrapper = next(super().servers(bin_dir), None)
        return self.missing(f"The server that belongs to {wrapper}") if wrapper else super().absent(bin_dir)


def _own_plugin(script: Path) -> str | None:
    prefix = script.resolve().parents[1]
    plugins = [*prefix.glob("plugins/rabbit-[0-9]*"), *prefix.glob("lib/rabbitmq/plugins/rabbit-[0-9]*")]
    return plugins[0].name if plugins else None


SOFTWARE = StartScripts(
    name="RabbitMQ",
    executables=["rabbitmq-server"],
    install="apt install rabbitmq-server",
    oldest=(3, 9),
    directories=["/usr/lib/rabbitmq/bin"],
    packages=["rabbitmq-server"],
    example="4",
)

START = """#!/bin/sh
scripts=$1
case $scripts in *" "*)  # They do not quote their own path.
    ln -sfn "$(dirname "$scripts")" release
    scripts=/proc/$$/cwd/release/$(basename "$scripts")
esac
ctl=$scripts/rabbitmqctl
if [ -e rejoin ]; then  # It has been wiped, and the file names a node that still counts it as a member.
    "$ctl" --node "rabbit@$(cat rejoin)" forget_cluster_node "$RABBITMQ_NODENAME"
    rm rejoin
    ("$ctl" wait --pid $$ --timeout 86400 && "$scripts/rabbitmq-queues" grow "$RABBITMQ_NODENAME" all) &
fi
exec "$scripts/rabbitmq-server"
"""

ENVIRONMENT = {
    "HOME": "{data_dir}",
    "RABBITMQ_NODENAME": "rabbit@{name}",
    "RABBITMQ_CONF_ENV_FILE": "{data_dir}/rabbitmq-env.conf",
    "RABBITMQ_CONFIG_FILE": "{data_dir}/rabbitmq.conf",
    "RABBITMQ_CONFIG_FILES": "{data_dir}/conf.d",
    "RABBITMQ_ADVANCED_CONFIG_FILE": "{data_dir}/advanced.config",
    "RABBITMQ_ENABLED_PLUGINS_FILE": "{data_dir}/enabled_plugins",
    "RABBITMQ_MNESIA_BASE": "{data_dir}/data",
    "RABBITMQ_LOG_BASE": "{data_dir}/log",
    "RABBITMQ_LOGS": "-",
    "ERL_CRASH_DUMP_SECONDS": "0",
}

LOGIN_VARIABLES = ("RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_PASS", "RABBITMQ_DEFAULT_VHOST")

CORE_FEATURE_FLAGS = {
    "implicit_default_bindings": (3, 8),
    "maintenance_mode_status": (3, 8),
    "quorum_queue": (3, 8),
    "user_limits": (3, 8),
    "virtual_host_metadata": (3, 8),
    "stream_queue": (3, 9),
    "classic_mirrored_queue_version": (3, 10),
}
"""The feature flags of the server itself before 3.11, each with the version that added it."""

PROTOCOL_HEADER = b"AMQP\x00\x00\x09\x01"
METHOD_FRAME = b"\x01"

LOCKED_OUT = r"(?i)not_authori[sz]ed"
"""What the management API says if the settings leave the user `guest` without its rights."""

PREFETCH_MAX = 65_535

DELIVERIES_MAX = 1_000_000
"""Each read of `cluster.check` returns all messages to the queue, and version 4 would drop them after 20."""


class Login(NamedTuple):
    """The only account of the nodes, and its virtual host."""

    user: str = "guest"
    password: str = "guest"
    virtual_host: str = "/"


GUEST = Login()


class Management(HttpClient):
    """The `node.api` of `RabbitMQ`, which is a client for its management API.

    Example:
        assert node.api.request("GET", "queues/%2F/orders")["type"] == "quorum"
    """

    def __init__(self, node: NodePlan, login: Login = GUEST) -> None:
        super().__init__(f"http://{node.host}:{free_port(15672)}", TIMEOUT_REAL_S)
        credentials = b64encode(f"{login.user}:{login.password}".encode()).decode()
        self._login_headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json"}
        self.vhost = quote(login.virtual_host, safe="")
        """The virtual host, as a path has it."""
        self.node_name = f"rabbit@{node.name}"
        self.amqp_address = (node.host, node.port)

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Send JSON to a path below /api/, and return the response."""
        reply = self.ask(
            method, f"/api/{path}", {}, self._login_headers, None if body is None else json.dumps(body)
        )
        return json.loads(reply.body) if reply.body else None

    def queues(self) -> dict[str, Any]:
        """Return the queues of the default virtual host, by name. Statistics would be seconds old."""
        return {
            queue["name"]: queue for queue in self.request("GET", f"queues/{self.vhost}?disable_stats=true")
        }


@dataclass(frozen=True)
class RabbitMQ(WithAccount):
    """Three RabbitMQ nodes. Each quorum queue has its own leader, and its name is the `key`.

    `settings` are those of rabbitmq.conf. See `ReadyMade` for the arguments.

    cutheal enables the management plugin, and sets `loopback_users = none` and
    `cluster_formation.discovery_retry_limit = 1`. It sets `cluster_partition_handling = autoheal`, because a
    partition could otherwise last until a restart. Two workarounds for crashes cannot be changed: before
    3.11, the management plugin's feature flags stay disabled, and before 3.12, `linger` is 0 between peers.

    A queue elects a new leader within seconds of a partition, but the management API waits until the nodes
    give up on their peer. So `fail_over(by="partition")` takes over a minute, and the heal about as long. Use
    `speed=5`.

    Example:
        @pytest.mark.cluster(program=RabbitMQ())
        def test_failover(cluster):
            orders = kombu.Queue("orders", queue_arguments={"x-queue-type": "quorum"})
            with kombu.Connection(cluster.url) as connection:
                orders.declare(channel=connection.channel())
            cluster.fail_over(key="orders")
    """

    name = "RabbitMQ"
    any_node_takes_writes = True
    client_errors = (
        "pika.exceptions:AMQPError",
        "aiormq:AMQPError",
        "amqp:AMQPError",
        "amqp.exceptions:MessageNacked",  # It is no AMQPError. A queue that changes its leader sends nacks.
    )
    rejection = r"You've tried to set .*|Error transforming datatype for: .*|\S+ invalid, .*"
    last_words = (  # A timeout may only mean that the machine is slow.
        r"Syntax error in .*|Error running translation .*|Error during startup: (?!.*timeout).*"
    )
    reserved = (
        "listeners.tcp.default",
        "management.tcp.port",
        "default_user",
        "default_pass",
        "default_vhost",
    )
    _main_signal = signal.SIGTERM  # As with `rabbitmqctl stop`, the server stops before epmd does.

    def _takes_none(self, name: str) -> bool:
        return False

    def _settings_problem(self) -> str | None:
        if str(self._setting("management.path_prefix", "")).strip("/"):
            return "management.path_prefix has to stay /, because cutheal finds the leaders there"
        return None

    def installation(self) -> Installation:
        return self._find(SOFTWARE)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port, found = self._names(prefix, "rabbit"), free_port(5672), self.installation()
        peers = enumerate(names, 1)
        settings = {
            "listeners.tcp.default": port,
            "management.tcp.port": free_port(15672),
            "loopback_users": "none",
            "cluster_partition_handling": "autoheal",  # Otherwise a partition may last until a restart.
            "cluster_formation.peer_discovery_backend": "classic_config",
            "cluster_formation.discovery_retry_limit": 1,
            **{
                f"cluster_formation.classic_config.nodes.{number}": f"rabbit@{name}" for number, name in peers
            },
            **self.settings,
        }
        account = dict(zip(LOGIN_VARIABLES, map(literally, self._login), strict=True))
        command = Command(
            ["./start", str(found.server.resolve().parent)],
            files={
                "start": START,
                "rabbitmq.conf": as_lines(settings),
                "enabled_plugins": "[rabbitmq_management].\n",
                ".erlang.cookie": File(_COOKIE, mode=0o400),
            },
            env={**ENVIRONMENT, **_workarounds(found), **account, "PATH": found.path_with("erl")},
            netns=True,
            port=port,
        )
        # A node that joins one which is still enabling its feature flags crashes, so the first starts alone.
        node = self._program(
            command,
            partial(Management, login=self._login),
            ready=_serves,
            leader=_leads_queue,
            timeout_s=5,
            after=names[:1],
        )
        return dict.fromkeys(names, node)

    def url(self, addresses: Sequence[HostPort]) -> str:
        return self.primary_url(addresses[0])

    def primary_url(self, address: HostPort) -> str:
        user, password, virtual_host = (quote(part, safe="") for part in self._login)
        return f"amqp://{user}:{password}@{address}/{virtual_host}"

    @property
    def _login(self) -> Login:
        return Login(
            self.user or GUEST.user, self.password or GUEST.password, str(self.database or GUEST.virtual_host)
        )

    def form(self, nodes: Sequence[Node]) -> str | None:
        with self._giving_up_on(LOCKED_OUT):
            return self._form(nodes)

    def _form(self, nodes: Sequence[Node]) -> str | None:
        for node in nodes:
            running = [member for member in node.api.request("GET", "nodes") if member["running"]]
            if len(running) < len(nodes):
                return f"{node.name} sees {len(running)} running nodes"
        if OWN_NAME not in nodes[0].api.queues():
            arguments = {
                "x-queue-type": "quorum",
                "x-quorum-initial-group-size": len(nodes),
                "x-delivery-limit": DELIVERIES_MAX,
            }
            nodes[0].api.request(
                "PUT", f"queues/{nodes[0].api.vhost}/{OWN_NAME}", {"durable": True, "arguments": arguments}
            )
        for name, queue in nodes[0].api.queues().items():
            expected = len(nodes) if name == OWN_NAME else len(queue.get("members", []))
            if len(queue.get("online", [])) < expected:
                return f"the queue {name} has only the members {queue.get('online')}"
        return None

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        message = {
            "routing_key": OWN_NAME,
            "payload": "written",
            "payload_encoding": "string",
            "properties": {},
        }
        for node in (leader, *others):  # The response waits for the queue's confirmation.
            if not node.api.request("POST", f"exchanges/{node.api.vhost}/amq.default/publish", message)[
                "routed"
            ]:
                raise ServerError(f"{node.name} does not route to the queue")

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        queues = old.api.queues()
        for name in (key or OWN_NAME, OWN_NAME):
            members = [member.partition("@")[2] for member in queues[name].get("members", [])]
            if queues[name]["type"] == "classic":
                if not _has_mirror(old.api, name):
                    return f"{name} is a classic queue without a replica; declare it with x-queue-type=quorum"
            elif len(members) < 3:
                return f"the queue {name} has a group size of {len(members)}, but needs 3 to lose a member"
            elif problem := majority_problem(f"members of the queue {name}", members, others):
                return problem
        return None

    def default_key(self, nodes: Sequence[Node]) -> str:
        queues = nodes[0].api.queues()
        return only_key("queues", [name for name, queue in queues.items() if queue["type"] != "classic"])

    def after_wipe(self, node: Node, others: Sequence[Node]) -> None:
        if others:
            (node.data_dir / "rejoin").write_text(others[0].name, encoding="utf-8")

    def clients(self) -> Clients:
        client_library("amqp", "amqp")
        return Clients(
            connect=partial(Channel, login=self._login),
            store={"set": {"setup": Channel.purge, "add": Channel.add, "read": Channel.read}},
            is_log=True,
        )


_COOKIE = secrets.token_hex(16)
"""The cookie is random, because it allows running code in a node, whose ports other users can reach."""


class Channel:
    """A connection of `cluster.check`. `channel` is one of py-amqp, with publisher confirms."""

    def __init__(self, node: NodePlan, login: Login = GUEST) -> None:
        self._amqp = client_library("amqp", "amqp")
        timeouts = dict.fromkeys(["connect_timeout", "read_timeout", "write_timeout"], TIMEOUT_REAL_S)
        self._connection = self._amqp.Connection(
            node.address,
            login.user,
            login.password,
            virtual_host=login.virtual_host,
            confirm_publish=True,
            **timeouts,
        )
        try:
            self._connection.connect()
            self.channel = self._connection.channel()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close the socket without a handshake, to which a node that is cut off may not respond."""
        self._connection.collect()

    def purge(self, _keys: Sequence[str]) -> None:
        """Remove the messages of earlier checks, because a read can hold only so many."""
        self.channel.queue_purge(OWN_NAME)

    def add(self, key: str, value: object) -> None:
        """Publish a persistent message, and wait for its confirmation."""
        message = self._amqp.Message(f"{key} {value}", delivery_mode=2)
        self.channel.basic_publish(message, "", OWN_NAME, mandatory=True, confirm_timeout=TIMEOUT_REAL_S)

    def read(self, key: str) -> list[str]:
        """Return the values before a new marker. Closing the channel puts the messages back."""
        marker = secrets.token_hex(8)
        self.add("marker", marker)
        bodies: list[str] = []
        reader = self._connection.channel()
        reader.auto_decode = False
        reader.basic_qos(0, PREFETCH_MAX, a_global=False)  # By default, a quorum queue stops after 2,000.
        reader.basic_consume(OWN_NAME, callback=lambda message: bodies.append(message.body.decode()))
        while bodies[-1:] != [f"marker {marker}"]:
            self._connection.drain_events(TIMEOUT_REAL_S)
        reader.close()
        return [body.partition(" ")[2] for body in bodies if body.startswith(f"{key} ")]


def _workarounds(found: Installation) -> dict[str, str]:
    """Return the environment that avoids two crashes which the management plugin causes in old versions."""
    environment = {}
    if found.version < (3, 11):
        # A starting node sends its enabled flags to a peer, and exits if that peer has not yet loaded the
        # plugin that defines one. The management plugin's flags only add two metrics, so they stay disabled.
        known = [name for name, since in CORE_FEATURE_FLAGS.items() if since <= found.version]
        environment["RABBITMQ_FEATURE_FLAGS"] = ",".join(known)
    if found.version < (3, 12):
        # After a partition, a closed connection that still has data to send remains beside the new one.
        # The plugin crashes if it finds two connections to one peer, so that data is discarded instead.
        no_linger = "-kernel inet_dist_connect_options [{{linger,{{true,0}}}}]"
        environment["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] = no_linger
    return environment


def _serves(api: Management) -> bool:
    """Return whether a node accepts AMQP clients. A probe clutters its log, so the health check is first."""
    try:
        return bool(api.request("GET", "health/checks/protocol-listener/amqp"))
    except ApiError:
        # The check reads a replicated table. A peer that gives up on this node just as a partition heals
        # deletes its listeners from there, although they stay open.
        with connection(*api.amqp_address) as stream:
            send(stream, PROTOCOL_HEADER)
            return receive(stream, 1) == METHOD_FRAME


def _leads_queue(api: Management, queue: str = OWN_NAME) -> bool:
    found = api.request("GET", f"queues/{api.vhost}/{quote(queue, safe='')}?disable_stats=true")
    return bool(found.get("leader", found.get("node")) == api.node_name)


def _has_mirror(api: Management, queue: str) -> bool:
    """Return whether a policy replicates a classic queue, which is possible before version 4."""
    policies = [
        policy
        for policy in api.request("GET", f"policies/{api.vhost}")
        if policy["apply-to"] in ("all", "queues", "classic_queues") and re.search(policy["pattern"], queue)
    ]
    return bool(policies) and "ha-mode" in max(policies, key=lambda policy: policy["priority"])["definition"]
