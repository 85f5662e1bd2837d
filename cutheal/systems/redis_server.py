"""What `Redis`, `RedisSentinel` and `RedisCluster` have in common."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any, ClassVar

from cutheal import Command, ExternalProgram, File, HostPort, Node, Refused, ReplicatedStore, Unreplicated
from cutheal.output.masking import learn
from cutheal.systems.accounts import WithAccount
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.redis_cli import RedisCli
from cutheal.systems.config_entries import Entry, as_copy
from cutheal.systems.config_file import WithConfigFile
from cutheal.systems.ready_made import free_port
from cutheal.systems.redis_config import OF_MACHINE, Directive, arguments_of, directives_of, read_redis_conf
from cutheal.systems.settings import all_problems, as_count, comparable, is_on, reserved_problem
from cutheal.systems.software import Installation, Software, client_library

SOFTWARE = Software(
    name="Redis",
    executables=["redis-server", "valkey-server"],
    install="apt install redis-server",
    oldest=(6, 2),
    packages=["redis-server"],
    example="7.4",
    fork=Software(
        name="Valkey",
        executables=["valkey-server"],
        install="apt install valkey-server",
        packages=["valkey-server"],
        example="valkey 9",
    ),
)

SERVICE = "mymaster"
"""The name under which sentinels monitor the primary."""

DEFAULT_DATABASES = 16

DEFAULTS = {"protected-mode": "no", "repl-diskless-sync-delay": 0}

LOCKED_OUT = r"\b(NOAUTH|NOPERM|OOM)\b|unknown command"
"""The refusals that only other settings can end."""

REPLICATION_WITHIN_MS = 1000
"""How long a client waits for the replicas. The server measures this, so `speed=` shortens it."""

LOSS_IN_FAILOVER = (
    "Redis replicates asynchronously, so a failover discards what the new primary had not received. No "
    "setting prevents that, and min-replicas-to-write only limits for how long a primary that is cut off "
    "takes writes."
)
ONLY_FAILOVER_REMAINS = "A failover can still lose writes."
LOSS_WITHOUT_SYNC = (
    "A power loss discards the writes that were not synced, and a kill those that were waiting for a slow "
    f'sync. The setting "appendfsync": "always" prevents both. {ONLY_FAILOVER_REMAINS}'
)
LOSS_WITHOUT_LOG = (
    "A power loss discards the writes since the last snapshot. The settings "
    f'"appendonly": True and "appendfsync": "always" prevent that. {ONLY_FAILOVER_REMAINS}'
)
LOSS_IN_REWRITE = (
    "Redis syncs nothing while it rewrites its log or saves a snapshot, so a power loss discards the writes "
    'of that time. The setting "no-appendfsync-on-rewrite": False prevents that.'
)
DAMAGED_TAIL = (
    "A power loss can leave zeros at the end of Redis's log, and Redis then refuses to start until an "
    "operator runs redis-check-aof --fix. From Redis 8.4 on, the setting "
    '"aof-load-corrupt-tail-max-size": "1mb" cuts them off.'
)
LOSS_IN_RESTART = (
    "A primary that is killed returns without its data, and its replicas then copy it. The settings "
    f'"appendonly": True and "appendfsync": "always" prevent that. {ONLY_FAILOVER_REMAINS}'
)
UNKNOWN_DURABILITY = (
    "whether writes survive a kill, because cutheal cannot read an included file; "
    'if that turns appendonly on, repeat "appendonly": True after the include'
)
UNREAD_FILE = ", unless an included file that cutheal cannot read changes that"


@dataclass(frozen=True)
class RedisServer(WithConfigFile, WithAccount):
    """The base class of systems that consist of Redis or Valkey servers."""

    client_errors = ("redis:RedisError", "redis.exceptions:RedisClusterException", "valkey:ValkeyError")
    rejection = r">>> .*\n.*"
    last_words = (
        r"(?<= # )(.*([Aa]borting|Fatal|Failed to configure|Failed opening Unix)|Can't load module).*"
        r"|FATAL CONFIG FILE ERROR.*\n(?!Reading).*"
    )
    needs_majority = False
    reserved: ClassVar[tuple[str, ...]] = (
        "port",
        "bind",
        "dir",
        "daemonize",
        "logfile",
        "replicaof",
        "slaveof",
        "requirepass",
    )

    def installation(self) -> Installation:
        return self._find(SOFTWARE)

    def _takes_none(self, name: str) -> bool:
        return False

    def _read_entries(self, path: Path) -> Iterable[Entry]:
        entries = read_redis_conf(path)
        for rule in (word for entry in entries if entry.name == "user" for word in arguments_of(entry.value)):
            if rule.startswith((">", "<", "#")):
                learn(rule[1:])
        return entries

    def _key(self, name: str) -> str:
        return comparable(name).replace("slave", "replica")

    def _is_of_machine(self, name: str) -> bool:
        return bool(OF_MACHINE.fullmatch(name))

    def _is_cumulative(self, name: str) -> bool:
        return comparable(name) == "client_output_buffer_limit"  # Each class of clients has its own line.

    def _adapt(self, entry: Entry) -> Entry | None:
        arguments = arguments_of(entry.value)
        if entry.name == "user":
            return None if arguments[:1] in (["default"], [self.user]) else entry
        is_kept = entry.name == "loadmodule" or super()._adapt(entry._replace(value=",".join(arguments)))
        return entry if is_kept else None

    def _settings_problem(self) -> str | None:
        problems = []
        expects_password = self._setting("user") or self._setting("aclfile")
        if (
            self.nodes > 1
            and not expects_password
            and self._setting("masterauth") not in (None, "", self.password)
        ):
            problems.append(
                "masterauth would make the replicas send a password that the primary does not have"
            )
        if is_on(self._setting("protected-mode")) and not self.password and self.netns is not False:
            problems.append(
                "protected-mode has to stay off, because the nodes connect to each other from other hosts"
            )
        return all_problems(*problems, *self._include_problems())

    def _include_problems(self) -> Iterator[str | None]:
        refused: dict[str, list[str]] = {}
        for directive in directives_of(self.settings):
            if directive.is_cycle:
                yield f"include: {' '.join(directive.arguments)} includes itself"
            is_reserved = directive.includes and self._is_reserved(directive.name)
            if is_reserved and not self._is_harmless(directive):
                refused.setdefault(directive.includes[-1], []).append(directive.name)
        for file, names in refused.items():
            yield reserved_problem(list(dict.fromkeys(names)), f" in {file}")

    def _is_harmless(self, directive: Directive) -> bool:
        """Return whether a refused setting in an included file has a value with which the nodes work."""
        value = " ".join(directive.arguments)
        verdicts = {
            "port": value == str(free_port(6379)),
            # Without a namespace, all addresses would be those of the real machine.
            "bind": self.netns is not False and not {"*", "0.0.0.0"}.isdisjoint(directive.arguments),
            "dir": value in (".", "./"),
            "daemonize": not is_on(value),
            "logfile": True,
            "requirepass": value == (self.password or ""),
            "cluster-enabled": is_on(value),
        }
        return verdicts.get(directive.name, False)

    def _directives(self, name: str) -> list[Directive]:
        """Return the lines of its configuration that have a name. The last one overrides the others."""
        return [directive for directive in self._all_directives if directive.has_name(name)]

    @property
    def _all_directives(self) -> list[Directive]:
        of_file = [Directive(entry.name, arguments_of(entry.value)) for entry in self._entries]
        return [*of_file, *directives_of(self.settings)]

    def _setting(self, name: str, default: object = None) -> Any:
        """Return the value that a setting has in the end, which may come from an included file."""
        directives = self._directives(name)
        return " ".join(directives[-1].arguments) if directives else default

    def _is_unknown(self, name: str) -> bool:
        """Return whether a file that cutheal cannot read may have the last word on a setting."""
        candidates = [line for line in self._all_directives if line.is_unread or line.has_name(name)]
        return bool(candidates) and candidates[-1].is_unread

    @property
    def _appends(self) -> bool:
        return is_on(self._setting("appendonly"))

    def _account_problem(self) -> str | None:
        if self.database is not None and not str(self.database).isdecimal():
            return f"database: expected a number, got {self.database!r}"
        if self._database >= (as_count(self._setting("databases")) or DEFAULT_DATABASES):
            return f"database: the server has no database {self.database}; raise the setting `databases`"
        return super()._account_problem()

    def primary_url(self, address: HostPort) -> str | None:
        return f"redis://{self._userinfo()}{address}/{self._database}"

    @property
    def _database(self) -> int:
        return int(self.database or 0)

    @property
    def outage_loss(self) -> str | None:
        at_stop = str(self._setting("shutdown-on-sigterm")).lower().split()
        if self._appends or "save" in at_stop:
            return None
        is_unknown = any(map(self._is_unknown, ("appendonly", "save", "shutdown-on-sigterm")))
        doubt = UNREAD_FILE if is_unknown else ""
        if not self._setting("save", "3600 1"):
            return f'{self.name} is configured to keep nothing on disk (save "", appendonly no){doubt}'
        if "nosave" in at_stop:
            return f"{self.name} is configured not to save at a stop (shutdown-on-sigterm nosave){doubt}"
        return None

    def _replicated(
        self,
        call: Callable[..., Any],
        losses: Mapping[str, str],
        left_out: Sequence[str] = (),
        damage: Sequence[str] = (),
        **options: Any,
    ) -> ReplicatedStore:
        """Return the store for replication checks. `call` sends the words of a command over a connection.

        `damage` explains the files, other than the log, that a power loss can leave unreadable.
        """
        is_durable = self._appends
        if is_durable:
            losses = {event: text for event, text in losses.items() if event != "restart"}
        elif self._is_unknown("appendonly"):
            left_out = [*left_out, UNKNOWN_DURABILITY]
        if not is_durable:
            losses = {**losses, "power_loss": LOSS_WITHOUT_LOG}
        elif str(self._setting("appendfsync")).lower() != "always":
            losses = {**losses, **dict.fromkeys(("restart", "power_loss"), LOSS_WITHOUT_SYNC)}
        if is_on(self._setting("no-appendfsync-on-rewrite")):
            # The text about `appendfsync` is then that of "restart", which a power loss shows too.
            other = [] if is_durable else [LOSS_WITHOUT_LOG]
            losses = {**losses, "power_loss": " ".join([*other, LOSS_IN_REWRITE])}
        if is_durable and self._setting("aof-load-corrupt-tail-max-size") in (None, 0, "0"):
            damage = [DAMAGED_TAIL, *damage]
        if damage:
            losses = {**losses, "power_loss": " ".join([losses.get("power_loss", ""), *damage]).lstrip()}
        return ReplicatedStore(
            functions={
                "write": lambda client, key, value: call(client, "SET", key, value),
                "delete": lambda client, key: call(client, "DEL", key),
                "read": lambda client, key: call(client, "GET", key),
            },
            conflicts="latest",
            durable=is_durable,
            known_losses=losses,
            left_out=left_out,
            **options,
        )

    def _base_file(self) -> File:
        """Return a server's file, which its command line overrides."""
        return as_copy(self._entries, self._account_lines())

    def _options(self, own: Mapping[str, Any], settings: Mapping[str, Any]) -> list[str]:
        """Return cutheal's and the user's settings for the command line, where they override all files."""
        given = {*settings, *(entry.name for entry in self._entries)}
        # The user's settings keep their order, which decides whether they override an included file.
        earlier = {name: value for name, value in {**DEFAULTS, **own}.items() if name not in given}
        options = []
        for name, value in {**earlier, **settings}.items():
            options += [f"--{name.lstrip('-')}", *(arguments_of(value) or [""])]
        return options

    def _account_lines(self, *, is_sentinel: bool = False) -> str:
        """Return lines for a configuration file. On the command line, other users could read them."""
        secret = "".join(f"\\x{byte:02x}" for byte in (self.password or "").encode())
        names = ["requirepass"] if is_sentinel else ["requirepass", "masterauth"]
        lines = [f'{name} "{secret}"' for name in names if secret]
        if secret and is_sentinel:
            lines.append(f'sentinel auth-pass {SERVICE} "{secret}"')
        if self.user not in (None, "default"):
            rule = f"#{sha256(self.password.encode()).hexdigest()}" if self.password else "nopass"
            lines.append(f"user {self.user} on {rule} ~* &* +@all")
        return "".join(f"{line}\n" for line in lines)

    def _missing_replicas(self, replicas: int, shards: int = 1) -> str | None:
        """Return why a primary with this many replicas would refuse all writes, if it would."""
        needed = as_count(self._setting("min-replicas-to-write")) or 0
        if replicas >= needed or as_count(self._setting("min-replicas-max-lag")) == 0:
            return None
        nodes = (needed + 2) * shards
        return (
            f"min-replicas-to-write is {needed}, but the primary would have {replicas} replicas; "
            f"have {nodes} servers running, as with nodes={nodes}"
        )

    def _has_loaded(self, api: RedisCli) -> bool:
        # Otherwise the test itself has set a password, which it may remove again.
        restricts_access = any(map(self._setting, ("user", "aclfile", "include", "rename-command")))
        with self._giving_up_on(LOCKED_OUT) if restricts_access else nullcontext():
            return api.call("PING") == "PONG"

    def _redis(self, command: Command, *, database: int = 0, **options: Any) -> ExternalProgram:
        self._check_settings()  # A fixture may have written an included file only just now.
        tool = self.installation().tool("redis-cli", "valkey-cli")
        connect = partial(RedisCli, tool, password=self.password, database=database)
        return self._program(command, connect, ready=self._has_loaded, **options)


def call_or_refuse(client: Any, *words: str) -> Any:
    """Send one command with redis-py. An error reply, as from a replica, means that it had no effect."""
    try:
        return client.execute_command(*words)
    except client_library("redis", "redis").ResponseError as error:
        raise Refused(f"{type(error).__name__}: {error}") from None


def add_and_wait(replicas: int, client: Any, key: str, value: int) -> None:
    """Add an element with redis-py, and wait until all replicas have it, unless one is known to be away."""
    if client.info("replication")["connected_slaves"] < replicas:
        client.sadd(key, value)
        raise Unreplicated
    with client.pipeline(transaction=False) as pipeline:  # `WAIT` covers only its own connection.
        _, in_sync = pipeline.sadd(key, value).wait(replicas, REPLICATION_WITHIN_MS).execute()
    if in_sync < replicas:  # The server may be cut off, so the client has to look for the primary again.
        raise ServerError(f"{in_sync} of {replicas} replicas have acknowledged the write")


def replication_offsets(primary: Node, replicas: Iterable[Node]) -> dict[Node, int]:
    """Return how much of a primary's stream each server has. It is -1 for one that does not follow it yet."""
    stream = primary.api.info("replication")
    offsets = {primary: int(stream["master_repl_offset"])}
    for replica in replicas:
        seen = replica.api.info("replication")
        follows = seen.get("master_link_status") == "up" and seen["master_replid"] == stream["master_replid"]
        offsets[replica] = int(seen["master_repl_offset"]) if follows else -1
    return offsets


def read_from_primary(client: Any, key: str) -> Any:
    """Read a set with redis-py, unless the server is a replica."""
    with client.pipeline() as transaction:
        role, elements = transaction.role().smembers(key).execute()
    if role[0] != b"master":
        raise ServerError("the server has become a replica, which may be behind")
    return elements


def is_primary(api: RedisCli) -> bool:
    """Return whether a server replicates from no other."""
    return api.info("replication")["role"] == "master"
