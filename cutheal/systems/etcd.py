"""etcd."""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from cutheal import (
    ApiError,
    Clients,
    Command,
    ExternalProgram,
    HostPort,
    HttpOk,
    Node,
    Refused,
    ReplicatedStore,
    Unsupported,
)
from cutheal.systems.admin.errors import NO_ANSWER, ServerError
from cutheal.systems.admin.etcd_gateway import EtcdGateway, demands_login, encode
from cutheal.systems.config_entries import Entry, read_yaml
from cutheal.systems.config_file import WithConfigFile
from cutheal.systems.etcd_file import OF_MACHINE, as_member_file
from cutheal.systems.members import peers_of
from cutheal.systems.ready_made import (
    OWN_NAME,
    Functions,
    free_port,
    host_of,
    majority_problem,
    require_majority_for_removal,
)
from cutheal.systems.settings import (
    all_problems,
    as_count,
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

SNAPSHOT_COUNT_MAX = 1000
CATCH_UP_ENTRIES = 5000
"""A leader keeps so many entries before its last snapshot, and the largest backlog of a check has 6,000."""

CATCH_UP_SETTINGS = ("snapshot-catchup-entries", "experimental-snapshot-catchup-entries")

FREQUENT_COMPACTION_SINCE = (3, 6)
"""From this version on, a member drops older entries after every 100, whatever `snapshot-count` is."""

NO_SNAPSHOTS = (
    "catching up from a snapshot, because etcd keeps more entries than a check writes; to test that, run the "
    "long scenarios with settings={}"
)

START = """#!/bin/sh
[ -e rejoin ] && state=existing || state=new
[ ! -s members ] || set -- "$@" --initial-cluster="$(cat members)"  # They may have changed.
if [ "$MEMBERS" ]; then  # With a file, etcd only validates its flags.
    [ ! -s members ] || MEMBERS=$(cat members)
    printf '%s: "%s"\\n' initial-cluster "$MEMBERS" initial-cluster-state $state | cat base.yml - > etcd.yml
    set -- "$@" --config-file=etcd.yml
fi
exec "$@" --initial-cluster-state=$state
"""

ADDS_WITH_MAJORITY_SINCE = {(3, 5): (3, 5, 30), (3, 6): (3, 6, 11)}
"""Earlier releases of each series add a member only while all others are connected."""

NO_LOGIN = "etcd's authentication is on, and cutheal has no login"


@dataclass(frozen=True)
class Etcd(WithConfigFile):
    """An etcd cluster of three members.

    `settings` are its flags, and `config_file` is its YAML file. See `ReadyMade` for the other arguments.

    A switchover is a transfer of leadership. A node joins as a learner, which is then promoted, and leaves by
    `member remove`. Before 3.5.30, and in 3.6 before 3.6.11, no node can join while a member is down.

    A replication check reads serializably. It rules out the scenarios that restart an empty node without a
    quorum. If a test enables authentication, waits and failovers keep working, but wipes, changes of
    membership and the default workloads are refused.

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

    def _takes_none(self, name: str) -> bool:
        return False

    def _read_entries(self, path: Path) -> Iterable[Entry]:
        return [entry for entry in read_yaml(path) if entry.value is not None]

    def _is_of_machine(self, name: str) -> bool:
        return bool(OF_MACHINE.fullmatch(name))

    def _settings_problem(self) -> str | None:
        problems = []
        file = self._setting("config-file")
        if file and self.config_file:
            problems.append("config-file would take the place of config_file=; pass only one of them")
        elif file and self.nodes > 1 and "{" not in str(file):
            problems.append(
                "config-file replaces all flags, so each member needs its own; put {name} in the path, "
                "or use config_file="
            )
        if is_off(self._setting("enable-grpc-gateway")):
            problems.append("enable-grpc-gateway has to stay on, because cutheal finds the leader there")
        return all_problems(*problems)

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
        files, env = {"start": START}, {}
        if self.config_file:
            env["MEMBERS"] = flags.pop("initial-cluster")
            files["base.yml"] = as_member_file(self._entries, flags)
        command = Command(argv, files=files, env=env, netns=True, port=port)
        member = self._program(
            command, EtcdGateway, ready=HttpOk("/health"), leader=EtcdGateway.is_leader, timeout_s=1
        )
        return dict.fromkeys(names, member)

    def url(self, addresses: Sequence[HostPort]) -> str:
        return ",".join(f"http://{address}" for address in addresses)

    def primary_url(self, address: HostPort) -> str:
        return self.url([address])

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        with _PassingLoginRefusal():
            if old.api.is_leader():
                successor = others[0].api.rpc("maintenance/status")["header"]["member_id"]
                old.api.rpc("maintenance/transfer-leadership", targetID=successor)
            return True
        return False  # A leader also hands over when it is stopped cleanly.

    def form(self, nodes: Sequence[Node]) -> str | None:
        for node in nodes:
            with _PassingLoginRefusal():
                node.api.read_key(OWN_NAME)  # A linearizable read waits until the member has caught up.
        return None

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        with self._giving_up_on("database space exceeded|request is too large"), _PassingLoginRefusal():
            leader.api.write_key(OWN_NAME, "written")
            leader.api.delete_key(OWN_NAME)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        with _PassingLoginRefusal():
            return majority_problem("etcd members", _voters(old), others)
        return majority_problem("etcd members", [old.name, *peers_of(old.plan)], others)

    def wipe_problem(self, node: Node, others: Sequence[Node]) -> str | None:
        """Return why `after_wipe` could never succeed. The node still has its data."""
        if not others or type(self).after_wipe is not Etcd.after_wipe:
            return None
        informant = _informant(others)
        try:
            informant.api.rpc("auth/role/list")  # It needs the same rights as a change of membership.
            voters = _voters(informant)
        except NO_ANSWER as error:
            return f"{NO_LOGIN} to replace the member; disable it first" if demands_login(error) else None
        if node.name in voters and len(voters) == 2:
            return "etcd has only two members, so the other could not replace it; let a third one join first"
        return None

    def after_wipe(self, node: Node, others: Sequence[Node]) -> None:
        """Replace the member, as etcd's manual demands. Its old identity has promised to keep its log."""
        if not others:
            hosts = {node.name: node.host} | {
                name: node.plan.links[name].host for name in peers_of(node.plan)
            }
            entries = (f"{name}=http://{host}:{PEER_PORT}" for name, host in hosts.items())
            (node.data_dir / "members").write_text(",".join(entries))
            return
        informant, peer_urls = _informant(others), _peer_urls(node)
        own = [member for member in _members(informant) if member["peerURLs"] == peer_urls]
        if own and own[0].get("name"):  # A member gets its name when it first starts.
            informant.api.rpc("cluster/member/remove", ID=own.pop()["ID"])
        if not own:
            informant.api.rpc("cluster/member/add", peerURLs=peer_urls)
        _prepare_first_start(node, informant, others)

    def join(self, node: Node, others: Sequence[Node]) -> Iterator[None]:
        """Add a learner, which does not count for the quorum, and promote it when it has caught up."""
        informant = _informant(others)
        with _needing_no_login():
            if not _entry_of(node, informant):
                self._require_all_running(_voters(informant), others)
                informant.api.rpc("cluster/member/add", peerURLs=_peer_urls(node), isLearner=True)
            if not (node.data_dir / "rejoin").exists():
                _prepare_first_start(node, informant, others)
            yield
            if not (entry := _entry_of(node, informant)):
                raise ServerError(f"{informant.name} does not list {node.name} yet")
            if entry.get("isLearner"):
                informant.api.rpc("cluster/member/promote", ID=entry["ID"])

    def _require_all_running(self, voters: Sequence[str], running: Sequence[Node]) -> None:
        version = self.installation().version
        is_lenient = version >= ADDS_WITH_MAJORITY_SINCE.get((version[0], version[1]), (3, 7))
        away = sorted({*voters} - {node.name for node in running} - {""})
        if away and not is_lenient and not is_off(self._setting("strict-reconfig-check")):
            raise Unsupported(f"etcd adds no member while {away[0]} is away; restart or remove that first")

    def leave(self, node: Node, others: Sequence[Node]) -> None:
        """Remove the member while it still counts for the quorum. It then exits by itself."""
        informant = _informant(others)
        with _needing_no_login():
            if not (entry := _entry_of(node, informant)):
                return
            require_majority_for_removal("etcd members", _voters(informant), node, others)
            if node.is_running and not informant.api.is_leader():
                self.hand_over(node, others, None)
                raise ServerError("no other member leads yet")
            informant.api.rpc("cluster/member/remove", ID=entry["ID"])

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
        keys: Functions = {
            "write": EtcdGateway.write_key,
            "delete": EtcdGateway.delete_key,
            "read": partial(EtcdGateway.read_key, serializable=True),
        }
        connect = partial(EtcdGateway, timeout_real_s=1)
        replicated = ReplicatedStore(
            functions=_refusing_without_login(keys),
            conflicts="latest",
            ruled_out=dict.fromkeys(
                ("empty_node_in_partition", "empty_node_meets_stale_node"),
                "etcd lets an empty member join only while a majority of the others is connected to it",
            ),
            known_losses={"power_loss": LOSS_WITHOUT_SYNC} if is_on(self._setting("unsafe-no-fsync")) else {},
            left_out=self._left_out(),
        )
        store = {"set": _refusing_without_login(elements), "register": _refusing_without_login(register)}
        return Clients(connect=connect, store=store, replicated=replicated)

    def _left_out(self) -> list[str]:
        """Return the entries of `ReplicatedStore.left_out`."""
        too_high = [
            name for name in CATCH_UP_SETTINGS if (as_count(self._setting(name)) or 0) > CATCH_UP_ENTRIES
        ]
        remedies = dict.fromkeys(too_high, CATCH_UP_ENTRIES)
        has_low_count = 0 < (as_count(self._setting("snapshot-count")) or 0) <= SNAPSHOT_COUNT_MAX
        if not has_low_count and self.installation().version < FREQUENT_COMPACTION_SINCE:
            remedies["snapshot-count"] = 300
        return [NO_SNAPSHOTS.format(json.dumps(remedies))] if remedies else []


class _PassingLoginRefusal:
    """A block that ends without an error if etcd demands a login.

    etcd checks permissions only when a read has caught up, or when a majority has committed a write. Such a
    refusal therefore shows as much about the cluster as a success does.
    """

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        return demands_login(error)


def _refusing_without_login(functions: Functions) -> Functions:
    """Return functions that end a check if etcd demands a login. Otherwise it would keep trying."""

    def call(function: Callable[..., Any], *arguments: object) -> Any:
        try:
            return function(*arguments)
        except ApiError as error:
            if demands_login(error):
                raise Unsupported(f"{NO_LOGIN}; pass functions and a connect= that logs in") from None
            raise

    return {name: partial(call, function) for name, function in functions.items()}


@contextmanager
def _needing_no_login() -> Iterator[None]:
    """End a change of membership if etcd demands a login. Otherwise it would be tried again."""
    try:
        yield
    except ApiError as error:
        if demands_login(error):
            raise Unsupported(f"{NO_LOGIN} to change the members; disable it first") from None
        raise


def _prepare_first_start(node: Node, informant: Node, others: Sequence[Node]) -> None:
    """Give a member that has just been added the list of members, once the others have that too."""
    members, peer_urls = _members(informant), _peer_urls(node)
    if not any(member["peerURLs"] == peer_urls for member in members):
        raise ServerError(f"{informant.name} does not know the new member yet")
    # The new member refuses to start if the one that it asks has an older list. A read cannot wait for
    # that list, because a cluster of one has no quorum from the addition of a voter until that runs.
    for other in others:
        is_member = any(member["peerURLs"] == _peer_urls(other) for member in members)
        if is_member and _ids(_members(other)) != _ids(members):
            raise ServerError(f"{other.name} does not know the new member yet")
    entries = [
        f"{node.name if member['peerURLs'] == peer_urls else member.get('name') or member['ID']}={url}"
        for member in members
        for url in member["peerURLs"]
    ]
    (node.data_dir / "members").write_text(",".join(entries))
    (node.data_dir / "rejoin").touch()


def _informant(nodes: Sequence[Node]) -> Node:
    """Return the leader, or else the first node. A follower may be cut off, or have an older list."""
    for node in nodes:
        with suppress(*NO_ANSWER):
            if node.api.is_leader():
                return node
    return nodes[0]


def _members(node: Node) -> list[dict[str, Any]]:
    """Return a member's own list of the members, for which it needs no quorum."""
    return list(node.api.rpc("cluster/member/list")["members"])


def _entry_of(node: Node, informant: Node) -> dict[str, Any] | None:
    return next((member for member in _members(informant) if member["peerURLs"] == _peer_urls(node)), None)


def _voters(node: Node) -> list[str]:
    return [member.get("name", "") for member in _members(node) if not member.get("isLearner")]


def _ids(members: Sequence[Mapping[str, Any]]) -> set[str]:
    return {member["ID"] for member in members}


def _peer_urls(node: Node) -> list[str]:
    return [f"http://{node.host}:{PEER_PORT}"]


def _compare_and_set(etcd: EtcdGateway, key: str, values: Sequence[Any]) -> None:
    old, new = values
    condition = (
        {"target": "VERSION", "version": 0} if old is None else {"target": "VALUE", "value": encode(old)}
    )
    put = {"request_put": {"key": encode(key), "value": encode(new)}}
    if not etcd.rpc("kv/txn", compare=[{"key": encode(key), **condition}], success=[put]).get("succeeded"):
        raise Refused(f"{key} is not {old!r}")
