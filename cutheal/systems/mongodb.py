"""A MongoDB replica set."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from cutheal import Clients, Command, ExternalProgram, HostPort, Node, NodePlan, Refused, ReplicatedStore
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.mongodb_wire import MongoWire
from cutheal.systems.config_entries import Entry, as_json, read_yaml, verbatim
from cutheal.systems.config_file import WithConfigFile
from cutheal.systems.members import number_of
from cutheal.systems.ready_made import (
    OWN_NAME,
    Functions,
    free_port,
    majority_problem,
    require_majority_for_removal,
)
from cutheal.systems.settings import (
    flattened,
    nested,
    unquoted,
)
from cutheal.systems.software import Installation, Software, client_library

SOFTWARE = Software(
    name="MongoDB",
    executables=["mongod"],
    install="micromamba install --channel conda-forge mongodb",
    oldest=(5, 0),
    packages=["mongodb"],
    example="8.0",
)

REPLICA_SET = "rs0"
VOTERS_MAX = 7
WITHOUT_VOTE = {"votes": 0, "priority": 0}
TIMESTAMP_BITS = 64
WRITE_WITHIN_MS = 2000
NOT_WRITABLE_PRIMARY = 10107

WEAKER_WRITES = (
    "writes that do not wait for a majority, unless the test passes a connect= whose client has another "
    "write concern, such as w=1"
)

BAD_CONFIGURATION = "InvalidReplicaSetConfig(?!: No host described)|BadValue|TypeMismatch|Unauthorized"
"""The errors of `replSetInitiate` that another attempt would get too."""

REPLICA_SET_SETTINGS = (
    "catchUpTakeoverDelayMillis",
    "catchUpTimeoutMillis",
    "chainingAllowed",
    "electionTimeoutMillis",
    "heartbeatIntervalMillis",
    "heartbeatTimeoutSecs",
)
"""The settings that belong in the configuration of the replica set instead of that of a server."""

OF_MACHINE = re.compile(
    r"""
      net\.(bindipall|(unixdomainsocket|tls|ssl)\..*) | replication\.replset | sharding\..*
    | processmanagement\..* | systemlog\.(path|destination|logappend|logrotate|syslogfacility)
    | security\.(?!javascriptenabled).* | auditlog\..* | cloud\..* | setparameter\.\w*host
    """,
    re.VERBOSE,
)


@dataclass(frozen=True)
class MongoReplicaSet(WithConfigFile):
    """A MongoDB replica set of three members, named "rs0".

    `settings` are those of mongod.conf, nested or with dotted names, and those of the replica set, such as
    `electionTimeoutMillis`. `config_file` is a mongod.conf. See `ReadyMade` for the other arguments.

    cutheal sets `replication.oplogSizeMB: 990`, because the default depends on your disk. A switchover is a
    `replSetStepDown`. Nodes join and leave by `replSetReconfig`, and a new member gets no vote if seven
    others have one.

    `cluster.check` reads linearizably, and a replication check reads each node's own copy. In
    `node.api.command`, an ObjectId is `{"$oid": HEX}`.

    Example:
        @pytest.mark.cluster(program=MongoReplicaSet(), speed=5)
        def test_failover(cluster):
            orders = pymongo.MongoClient(cluster.url).shop.orders
            cluster.fail_over()
            orders.insert_one({"number": 1})
    """

    name = "MongoDB"
    client_errors = ("pymongo.errors:PyMongoError",)
    rejection = r"Unrecognized option.*|Error parsing .*|(Unknown|Illegal) --setParameter.*|^BadValue: .*"
    last_words = (
        r"^.*(?=\ntry '.* --help')"
        r"|(Error during global initialization|Error creating service context|\w+ in initAndListen).*"
    )
    reserved = (
        "net.port",
        "net.bindip",
        "storage.dbpath",
        "replication.replsetname",
        "security.authorization",
    )
    takes_lists = True

    def _read_entries(self, path: Path) -> Iterable[Entry]:
        # MongoDB converts a word by the type of its setting, so the mode "off" is no boolean.
        return [entry for entry in read_yaml(path, as_strings=True) if entry.value not in ("", {})]

    def _is_of_machine(self, name: str) -> bool:
        return bool(OF_MACHINE.fullmatch(name))

    def _settings_problem(self) -> str | None:
        if self._setting("net.tls.mode") == "requireTLS" or self._setting("net.ssl.mode") == "requireSSL":
            return "cutheal connects without TLS, so set net.tls.mode to preferTLS"
        return None

    @property
    def outage_loss(self) -> str | None:
        if (engine := self._setting("storage.engine")) in ("inMemory", "ephemeralForTest"):
            return f"{self.name} is configured to keep nothing on disk (storage.engine: {engine})"
        return None

    def installation(self) -> Installation:
        return self._find(SOFTWARE)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        port = free_port(27017)
        settings = {
            "net.port": port,
            "net.bindIp": "{host}",  # Otherwise it would take every loopback address for its own.
            "net.unixDomainSocket.enabled": False,
            "storage.dbPath": "{data_dir}",
            "replication.replSetName": REPLICA_SET,
            "replication.oplogSizeMB": 990,  # The default is a share of the free space of the disk.
            **{entry.name: verbatim(entry.value) for entry in self._entries},
            **{
                name: unquoted(value)
                for name, value in flattened(self.settings).items()
                if name not in REPLICA_SET_SETTINGS
            },
        }
        command = Command(
            [str(self.installation().server), "--config", "mongod.conf"],
            files={"mongod.conf": as_json(nested(settings))},
            netns=True,
            port=port,
        )
        member = self._program(command, MongoWire, ready=_hello, leader=_is_primary, timeout_s=10)
        return dict.fromkeys(self._names(prefix, "mongo"), member)

    def url(self, addresses: Sequence[HostPort]) -> str:
        return f"mongodb://{','.join(map(str, addresses))}/?replicaSet={REPLICA_SET}"

    def primary_url(self, address: HostPort) -> str:
        return f"mongodb://{address}/?directConnection=true"

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        if _is_primary(old.api):  # By default, it could not be elected again for a minute.
            old.api.command({"replSetStepDown": 5, "secondaryCatchUpPeriodSecs": 2})
        return True

    def form(self, nodes: Sequence[Node]) -> str | None:
        hellos = {node: _hello(node.api) for node in nodes}
        if not any("setName" in hello for hello in hellos.values()):
            with self._giving_up_on(BAD_CONFIGURATION):
                nodes[0].api.command({"replSetInitiate": self._configuration(nodes)})
            return "the replica set has just been initiated"
        primary = next((node for node in nodes if hellos[node]["isWritablePrimary"]), None)
        if primary is None:
            if nodes[0].api.command({"replSetGetStatus": 1})["term"] == 0:
                nodes[0].api.command({"replSetStepUp": 1})  # The first election would wait for a timeout.
            return "there is no primary"
        if late := [node.name for node in nodes if node is not primary and not hellos[node].get("secondary")]:
            return f"{late[0]} is not a secondary"
        _write(primary.api, len(nodes))
        return None

    def _configuration(self, nodes: Sequence[Node]) -> dict[str, Any]:
        members: list[dict[str, Any]] = [
            {"_id": index, "host": node.address} for index, node in enumerate(nodes)
        ]
        for member in members[VOTERS_MAX:]:
            member.update(WITHOUT_VOTE)
        settings = {name: value for name, value in self.settings.items() if name in REPLICA_SET_SETTINGS}
        return {"_id": REPLICA_SET, "members": members, "settings": settings}

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        _write(leader.api, "majority")

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        return majority_problem("voting members", _voters(_config(old), others), others)

    def join(self, node: Node, others: Sequence[Node]) -> None:
        """Add the empty member as `rs.add()` does, and wait until it is a secondary whose vote counts."""
        primary = others[0]
        _hello(node.api)  # A member that misses the first heartbeat has to wait for the next.
        config = _committed_config(primary)
        voters = _voters(config, others)
        if not _is_listed(node, config):
            member = {"_id": number_of(node.name) - 1, "host": node.address}
            _reconfigure(
                primary,
                config,
                [*config["members"], member | (WITHOUT_VOTE if len(voters) >= VOTERS_MAX else {})],
            )
            raise ServerError(f"{node.name} has just been added")
        if not _hello(node.api).get("secondary"):
            raise ServerError(f"{node.name} is not a secondary")
        if primary.api.command({"replSetGetStatus": 1})["votingMembersCount"] < len(voters):
            raise ServerError(f"{node.name} has no vote yet")
        _committed_config(primary)  # The primary has changed it once more, to give that vote.

    def leave(self, node: Node, others: Sequence[Node]) -> None:
        """Remove the member as `rs.remove()` does, while it still counts for the majority."""
        primary = others[0]
        if _is_listed(node, config := _config(primary)):
            require_majority_for_removal("voting members", _voters(config, [node, *others]), node, others)
        if node.is_running and not _is_primary(primary.api):
            self.hand_over(node, others, None)
        if _is_listed(node, config := _committed_config(primary)):
            _reconfigure(
                primary, config, [member for member in config["members"] if member["host"] != node.address]
            )
        if node.is_running and _hello(node.api).get("secondary"):  # A secondary delays its shutdown by 15 s.
            raise ServerError(f"{node.name} has not learned of its removal")

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        return {node: _position(node.api) for node in (leader, *others)}

    def clients(self) -> Clients:
        pymongo = client_library("pymongo", "pymongo")

        def connect(node: NodePlan, read_concern: str = "linearizable") -> Any:
            options = {"w": "majority", "readConcernLevel": read_concern, "retryWrites": False}
            # Without the second limit, closing the client would wait 30 s for a server that is down.
            limits = {"timeoutMS": 2000, "serverSelectionTimeoutMS": 2000}
            return pymongo.MongoClient(node.address, directConnection=True, **limits, **options)

        register: Functions = {"read": _read, "write": _set, "cas": _compare_and_set}
        elements: Functions = {"add": _add, "read": _read_elements}
        replicated = ReplicatedStore(
            functions={
                "write": partial(_on_primary, pymongo, _set),
                "delete": partial(_on_primary, pymongo, _delete),
                "read": _read,
            },
            connect=partial(connect, read_concern="local"),  # A secondary serves no linearizable read.
            conflicts="latest",
            durable=self.outage_loss is None,
            left_out=[WEAKER_WRITES],
        )
        return Clients(connect=connect, store={"set": elements, "register": register}, replicated=replicated)


def _hello(api: MongoWire) -> dict[str, Any]:
    return api.command({"hello": 1})


def _is_primary(api: MongoWire) -> bool:
    return bool(_hello(api)["isWritablePrimary"])


def _config(node: Node) -> dict[str, Any]:
    return dict(node.api.command({"replSetGetConfig": 1})["config"])


def _committed_config(primary: Node) -> dict[str, Any]:
    """Return the configuration. Raises ServerError unless the node leads and a majority has that."""
    response = primary.api.command({"replSetGetConfig": 1, "commitmentStatus": True})
    if not response["commitmentStatus"]:
        raise ServerError("the last change of the members is not committed yet")
    return dict(response["config"])


def _reconfigure(primary: Node, config: Mapping[str, Any], members: Sequence[Mapping[str, Any]]) -> None:
    changed = {**config, "members": members, "version": config["version"] + 1}
    primary.api.command({"replSetReconfig": changed, "maxTimeMS": WRITE_WITHIN_MS})


def _is_listed(node: Node, config: Mapping[str, Any]) -> bool:
    return any(member["host"] == node.address for member in config["members"])


def _voters(config: Mapping[str, Any], known: Sequence[Node]) -> list[str]:
    """Return the names of the voting members, or the address of one that is not among the known nodes."""
    names = {node.address: node.name for node in known}
    return [names.get(member["host"], member["host"]) for member in config["members"] if member["votes"]]


def _position(api: MongoWire) -> int:
    """Return the term and the timestamp of a member's last write as one number, or -1 while it recovers."""
    hello = _hello(api)
    if not (hello["isWritablePrimary"] or hello.get("secondary")):
        return -1
    last = hello["lastWrite"]["opTime"]
    return int(last["t"] << TIMESTAMP_BITS | last["ts"])


def _write(api: MongoWire, members: int | str) -> None:
    """Write an entry to the operation log, which leaves nothing in any database."""
    concern = {"w": members, "wtimeout": WRITE_WITHIN_MS}
    api.command({"appendOplogNote": 1, "data": {OWN_NAME: "written"}, "writeConcern": concern})


def _add(client: Any, key: str, value: int) -> None:
    client[OWN_NAME].elements.insert_one({"_id": f"{key}/{value}", "key": key, "value": value})


def _read_elements(client: Any, key: str) -> list[int]:
    return [found["value"] for found in client[OWN_NAME].elements.find({"key": key}, batch_size=1_000_000)]


def _read(client: Any, key: str) -> Any:
    return (client[OWN_NAME].registers.find_one({"_id": key}) or {}).get("value")


def _set(client: Any, key: str, value: object) -> None:
    client[OWN_NAME].registers.update_one({"_id": key}, {"$set": {"value": value}}, upsert=True)


def _delete(client: Any, key: str) -> None:
    # Nothing is replicated for a missing key, so even a primary that has been replaced would acknowledge it.
    if not client[OWN_NAME].registers.delete_one({"_id": key}).deleted_count:
        raise Refused(f"{key} does not exist")


def _on_primary(pymongo: Any, change: Callable[..., None], *arguments: Any) -> None:
    """Make a change. One that a secondary rejects has no effect, unlike one that a step-down interrupts."""
    try:
        change(*arguments)
    except pymongo.errors.NotPrimaryError as error:
        if error.details.get("code") == NOT_WRITABLE_PRIMARY and error.details.get("ok") == 0:
            raise Refused(error.details["errmsg"]) from None
        raise


def _compare_and_set(client: Any, key: str, values: Sequence[Any]) -> None:
    old, new = values
    if (
        not client[OWN_NAME]
        .registers.update_one({"_id": key, "value": old}, {"$set": {"value": new}})
        .matched_count
    ):
        raise Refused(f"{key} is not {old!r}")
