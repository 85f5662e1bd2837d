"""A team's configuration file for each server, and ways to ask a running node what it has read.

OUTSIDE stands for a directory that no node may use. Each file has an include if its format has them.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from cutheal import Node

SECRET = "kQ7-xw93-Zr41"


@dataclass(frozen=True)
class Team:
    files: Mapping[str, str]
    """The first is the one to pass."""
    replaced: set[str]
    settings: Mapping[str, object]
    """They override one entry of the file."""
    ask: Callable[[Node], list[object]]
    answers: list[object]

    def write(self, directory: Path, change: Callable[[str], str] = str) -> Path:
        """Write the files, and return the path of the first."""
        (directory / "outside").mkdir(parents=True, exist_ok=True)
        for name, text in self.files.items():
            (directory / name).parent.mkdir(exist_ok=True)
            content = text.replace("OUTSIDE", str(directory / "outside")).replace("SECRET", SECRET)
            (directory / name).write_bytes(change(content).encode())
        return directory / next(iter(self.files))


def _show(*names):
    return lambda node: [node.api.value(f"SHOW {name}") for name in names]


def _select(*names):
    return lambda node: [node.api.value(f"SELECT @@{name}") for name in names]


def _ask_redis(node):
    names = ("hz", "repl-diskless-sync-delay", "maxclients", "dbfilename", "save")
    return [node.api.call("CONFIG", "GET", name).split("\n")[1] for name in names]


def _ask_mongodb(node):
    parsed = node.api.command({"getCmdLineOpts": 1})["parsed"]
    profiling = parsed["operationProfiling"]
    return [profiling["mode"], profiling["slowOpThresholdMs"], parsed["replication"]["oplogSizeMB"]]


def _ask_etcd(node):
    log = node.log.path.read_text().replace("\\", "")
    words = ('"snapshot-count":4321', '"heartbeat-interval":"70ms"', '"initial-cluster-token":"{name}"')
    return [word in log for word in words]


POSTGRES = Team(
    {
        "postgresql.conf": """
            data_directory = 'OUTSIDE/data'
            listen_addresses = '*'  # everywhere
            Port 6432
            primary_conninfo = 'host=localhost password=SECRET'
            work_mem = 5MB
            max_connections = 41
            cluster_name = 'it''s {name} # 1'
            include_dir 'conf.d'
            include_if_exists = 'absent.conf'
        """,
        "conf.d/1.conf": "wal_keep_size = 64MB\nwork_mem = 6MB",
        "conf.d/2.conf": """
            work_mem = '7MB'
            external_pid_file = 'OUTSIDE/pid'
            unix_socket_directories = 'OUTSIDE'
            logging_collector = on
            log_directory = 'OUTSIDE'
            archive_mode = on
            archive_command = 'cp %p OUTSIDE'
            audit.file = '../../audit'
        """,
        "conf.d/3.conf.old": "work_mem = 8MB",
    },
    {"data_directory", "listen_addresses", "port", "primary_conninfo", "external_pid_file", "audit.file"}
    | {"unix_socket_directories", "logging_collector", "log_directory", "archive_mode", "archive_command"},
    {"max_connections": 42},
    _show("work_mem", "wal_keep_size", "max_connections", "cluster_name"),
    ["7MB", "64MB", "42", "it's {name} # 1"],
)

REDIS = Team(
    {
        "redis.conf": """
            bind 0.0.0.0
            port 7000
            daemonize yes
            dir OUTSIDE
            hz 11
            maxclients 101
            save 900 1
            save 300 10
            dbfilename "{name}.rdb"
            user reports on >SECRET ~/reports/* +get
            include conf.d/*.conf
        """,
        "conf.d/a.conf": r"""
            HZ 12
            repl-diskless-sync-delay 1
            pidfile OUTSIDE/pid
            logfile OUTSIDE/log
            unixsocket OUTSIDE/socket
            cluster-config-file "\x2e./nodes.conf"
            slaveof localhost 1
            user default off
        """,
    },
    {"bind", "port", "daemonize", "dir", "pidfile", "logfile", "unixsocket", "cluster-config-file"}
    | {"slaveof", "user"},
    {"maxclients": 102, "save": "60 5"},
    _ask_redis,
    ["12", "1", "102", "{name}.rdb", "60 5"],
)

MYSQL = Team(
    {
        "my.cnf": """
            [client]
            host = localhost
            [mysqld]
            user = mysql
            datadir = OUTSIDE/data
            bind-address = *
            server-id = 7
            max_connections = 41
            wait_timeout = 1001  # seconds
            report-password = "SECRET"
            init_connect = "SET @a = '{name} # 1'"
            !includedir conf.d
            interactive_timeout = 1003
        """,
        "conf.d/a.cnf": """
            [server]
            wait-timeout = 1002
            innodb_log_file_size = 12M
            log_bin = OUTSIDE/binlog
            log-error = OUTSIDE/log
            loose-innodb_undo_directory = "OUTSIDE"
            [galera]
            wsrep_provider_options = "gcache.dir=OUTSIDE; gcache.size=20M; gmcast.listen_addr=tcp://[::]:1"
            [mysqld-5.5]
            wait_timeout = 5
            [mysqld_safe]
            nice = 0
        """,
    },
    {"user", "datadir", "bind-address", "server-id", "report-password", "log_bin", "log-error"}
    | {"loose-innodb_undo_directory", "wsrep_provider_options"},
    {"max-connections": 42},
    _select(
        "global.wait_timeout",
        "global.interactive_timeout",
        "max_connections",
        "innodb_log_file_size",
        "log_bin",
        "init_connect",
    ),
    ["1002", "1003", "42", str(12 * 2**20), "1", "SET @a = '{name} # 1'"],
)

ETCD = Team(
    {
        "etcd.yml": """
            name: production
            data-dir: OUTSIDE/data
            wal-dir: OUTSIDE/wal
            listen-metrics-urls: http://0.0.0.0:2381
            initial-cluster: production=http://localhost:2380
            initial-cluster-token: "{name}"
            initial-cluster-state: existing
            discovery:
            logger: zap
            log-outputs: [OUTSIDE/log]
            snapshot-count: 4321
            heartbeat-interval: 60
            setting-of-a-later-version: 1
            auth-token: jwt,priv-key=OUTSIDE/key,password=SECRET
            peer-transport-security:
              cert-file: peer.pem
        """
    },
    {"name", "data-dir", "wal-dir", "listen-metrics-urls", "initial-cluster", "initial-cluster-state"}
    | {"log-outputs", "auth-token", "peer-transport-security.cert-file"},
    {"heartbeat-interval": "70", "grpc-keepalive-timeout": "1m5s", "auto-compaction-retention": "1h"},
    _ask_etcd,
    [True, True, True],
)

MONGODB = Team(
    {
        "mongod.conf": """
            net: {port: 27018, bindIpAll: true, tls: {certificateKeyFilePassword: SECRET}}
            storage:
              dbPath: OUTSIDE
            systemLog: {destination: file, path: OUTSIDE/log}
            processManagement: {fork: true}
            security: {authorization: enabled}
            setParameter: {diagnosticDataCollectionDirectoryPath: OUTSIDE}
            operationProfiling: {mode: off, slowOpThresholdMs: 41}
            replication: {replSetName: production, oplogSizeMB: 1000}
            sharding:
        """
    },
    {"net.port", "net.bindIpAll", "net.tls.certificateKeyFilePassword", "storage.dbPath", "systemLog.path"}
    | {"systemLog.destination", "processManagement.fork", "security.authorization", "replication.replSetName"}
    | {"setParameter.diagnosticDataCollectionDirectoryPath"},
    {"operationProfiling": {"slowOpThresholdMs": 42}},
    _ask_mongodb,
    ["off", 42, 1000],
)


def _ask_patroni(node):
    shown = _show("work_mem", "temp_buffers", "max_connections", "search_path")(node)
    return [*shown, node.api.rest.document("/config")["ttl"]]


PATRONI = Team(
    {
        "patroni.yml": """
            scope: production
            etcd3: {hosts: "localhost:1"}
            watchdog: {mode: required}
            log: {dir: OUTSIDE}
            bootstrap:
              dcs:
                ttl: 31
                standby_cluster: {host: localhost}
                postgresql:
                  recovery_conf: {restore_command: "false"}
                  parameters: {max_connections: 41, work_mem: 6MB, archive_command: cp %p OUTSIDE}
            postgresql:
              data_dir: OUTSIDE/data
              custom_conf: custom.conf
              callbacks: {on_start: touch OUTSIDE/started}
              authentication: {superuser: {password: SECRET}}
              parameters: {work_mem: 7MB, search_path: "{name}"}
        """,
        "custom.conf": "work_mem = 5MB\ntemp_buffers = 9MB\nexternal_pid_file = 'OUTSIDE/pid'",
    },
    {"scope", "etcd3.hosts", "watchdog.mode", "log.dir", "bootstrap.dcs.standby_cluster.host"}
    | {"bootstrap.dcs.postgresql.recovery_conf.restore_command", "postgresql.callbacks.on_start"}
    | {"bootstrap.dcs.postgresql.parameters.archive_command", "postgresql.data_dir"}
    | {"postgresql.authentication.superuser.password", "postgresql.custom_conf.external_pid_file"},
    {"max_connections": 42},
    _ask_patroni,
    ["7MB", "9MB", "42", "{name}", 31],
)
