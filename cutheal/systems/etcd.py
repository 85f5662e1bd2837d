"""etcd."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from cutheal import Clients, Command, ExternalProgram, HostPort, HttpOk, Node, Refused, ReplicatedStore
from cutheal.systems.admin.etcd_gateway import EtcdGateway, encode
from cutheal.systems.ready_made import (
    OWN_NAME,
    Functions,
    ReadyMade,
    free_port,
    host_of,
    majority_problem,
)
from cutheal.systems.settings import (
    as_text,
    is_off,
    is_on,
    unquoted,
)
from cutheal.systems.software import Installation, Software

SOFTWARE = Software(
    name="etcd",
    executables=["etcd"],
    install="apt install etcd-server",
    oldest=(3, 4),
    packages=["etcd"],
)

PEER_PORT = 2380

LOSS_WITHOUT_SYNC = (
    "A power loss can lose writes, and corrupt the files. "
    'Remove the setting "unsafe-no-fsync" to prevent that.'
)

START = """#!/bin/sh
[ -e rejoin ] && state=existing || state=new
exec "$@" --initial-cluster-state=$state
"""


@dataclass(frozen=True)
class Etcd(ReadyMade):
    """An etcd cluster of three members. `settings` are its flags. See `ReadyMade` for the arguments.

    Example:
        @pytest.mark.cluster(program=Etcd(settings={"election-timeout": 2000}))
        def test_etcdctl(cluster):
            subprocess.run(["etcdctl", "--endpoints", cluster.url, "put", "color", "red"], check=True)
    """

    name = "etcd"
    any_node_takes_writes = True
    rejection = (
        r"flag provided but not defined: .*|invalid (boolean )?value .*"
        r'|(?<=error verifying flags, ).*|(?<=failed to verify flags",).*'
    )
    last_words = r'(?<= C \| etcdmain: ).*|(?<=^panic: ).*|(?<="level":"fatal",).*?(?=,"stacktrace"|$)'
    reserved = (
        "name",
        "data-dir",
        "listen-client-urls",
        "advertise-client-urls",
        "listen-peer-urls",
        "initial-advertise-peer-urls",
        "initial-cluster",
        "initial-cluster-state",
    )

    def _settings_problem(self) -> str | None:
        file = self._setting("config-file")
        if file and self.nodes > 1 and "{" not in str(file):
            return "config-file replaces all flags, so each member needs its own; put {name} in the path"
        if is_off(self._setting("enable-grpc-gateway")):
            return "enable-grpc-gateway has to stay on, because cutheal finds the leader there"
        return None

    def installation(self) -> Installation:
        return self._find(SOFTWARE)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port = self._names(prefix, "etcd"), free_port(2379)
        flags = {
            "name": "{name}",
            "data-dir": "data",
            "listen-client-urls": f"http://0.0.0.0:{port}",
            "advertise-client-urls": "http://{address}",
            "listen-peer-urls": f"http://0.0.0.0:{PEER_PORT}",
            "initial-advertise-peer-urls": f"http://{{host}}:{PEER_PORT}",
            "initial-cluster": ",".join(f"{name}=http://{host_of(name)}:{PEER_PORT}" for name in names),
            **self.settings,
        }
        options = [f"--{name.lstrip('-')}={as_text(unquoted(value))}" for name, value in flags.items()]
        argv = ["./start", str(self.installation().server), *options]
        command = Command(argv, files={"start": START}, netns=True, port=port)
        member = self._program(
            command, EtcdGateway, ready=HttpOk("/health"), leader=EtcdGateway.is_leader, timeout_s=1
        )
        return dict.fromkeys(names, member)

    def url(self, addresses: Sequence[HostPort]) -> str:
        return ",".join(f"http://{address}" for address in addresses)

    def primary_url(self, address: HostPort) -> str:
        return self.url([address])

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        if old.api.is_leader():
            successor = others[0].api.rpc("maintenance/status")["header"]["member_id"]
            old.api.rpc("maintenance/transfer-leadership", targetID=successor)
        return True

    def form(self, nodes: Sequence[Node]) -> str | None:
        for node in nodes:
            node.api.read_key(OWN_NAME)  # A linearizable read waits until the member has caught up.
        return None

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        with self._giving_up_on("database space exceeded|request is too large"):
            leader.api.write_key(OWN_NAME, "written")
        leader.api.delete_key(OWN_NAME)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        members = old.api.rpc("cluster/member/list")["members"]
        voters = [member.get("name", "") for member in members if not member.get("isLearner")]
        return majority_problem("etcd members", voters, others)

    def after_wipe(self, node: Node, others: Sequence[Node]) -> None:
        """Replace the member, as etcd's manual demands. Its old identity has promised to keep its log."""
        if not others:
            return
        api, peer_urls = others[0].api, [f"http://{node.host}:{PEER_PORT}"]
        members = [
            member for member in api.rpc("cluster/member/list")["members"] if member["peerURLs"] == peer_urls
        ]
        if members and members[0].get("name"):  # A member gets its name when it first starts.
            api.rpc("cluster/member/remove", ID=members.pop()["ID"])
        if not members:
            api.rpc("cluster/member/add", peerURLs=peer_urls)
        for other in others:  # The new member refuses to start if the one that it asks has an older list.
            other.api.read_key(OWN_NAME)
        (node.data_dir / "rejoin").touch()

    def clients(self) -> Clients:
        register: Functions = {
            "read": EtcdGateway.read_key,
            "write": EtcdGateway.write_key,
            "cas": _compare_and_set,
        }
        elements: Functions = {
            "add": lambda etcd, key, value: etcd.write_key(f"{key}/{value}", value),
            "read": lambda etcd, key: etcd.read_prefix(f"{key}/"),
        }
        connect = partial(EtcdGateway, timeout_real_s=1)
        replicated = ReplicatedStore(
            functions={
                "write": EtcdGateway.write_key,
                "delete": EtcdGateway.delete_key,
                "read": partial(EtcdGateway.read_key, serializable=True),
            },
            conflicts="latest",
            ruled_out=dict.fromkeys(
                ("empty_node_in_partition", "empty_node_meets_stale_node"),
                "etcd lets an empty member join only while a majority of the others is connected to it",
            ),
            known_losses={"power_loss": LOSS_WITHOUT_SYNC} if is_on(self._setting("unsafe-no-fsync")) else {},
        )
        return Clients(connect=connect, store={"set": elements, "register": register}, replicated=replicated)


def _compare_and_set(etcd: EtcdGateway, key: str, values: Sequence[Any]) -> None:
    old, new = values
    condition = (
        {"target": "VERSION", "version": 0} if old is None else {"target": "VALUE", "value": encode(old)}
    )
    put = {"request_put": {"key": encode(key), "value": encode(new)}}
    if not etcd.rpc("kv/txn", compare=[{"key": encode(key), **condition}], success=[put]).get("succeeded"):
        raise Refused(f"{key} is not {old!r}")
