"""The variables and dotfiles of a user, most of which would break a server or a client that obeyed them."""

from pathlib import Path

NO_PROXY_LISTENS = "http://127.0.0.1:0"

VARIABLES = {
    "PGSSLMODE": "require",
    "PGHOSTADDR": "not-an-address",
    "PGOPTIONS": "-c default_transaction_read_only=on",
    "PGTARGETSESSIONATTRS": "standby",
    "PGCHANNELBINDING": "require",
    "PGREQUIREAUTH": "scram-sha-256",
    "PGSSLCERTMODE": "require",
    "PGSSLROOTCERT": "system",
    "PGSSLNEGOTIATION": "direct",
    "PGSERVICE": "shop",
    "PGTZ": "Nowhere/Else",
    "PATRONI_NAME": "shop",
    "PATRONI_POSTGRESQL_DATA_DIR": "/dev/null",
    "MYSQL_PWD": "secret",
    "MYSQLD_BOOTSTRAP": "false",
    "RSYNC_CONNECT_PROG": "false",
    "REDISCLI_AUTH": "secret",
    "VALKEYCLI_AUTH": "secret",
    "MONGODB_CONFIG_OVERRIDE_NOFORK": "1",
    "ETCD_NAME": "shop",
    "ETCD_CONFIG_FILE": "/dev/null/etcd.yml",
    "NATS_DOCKERIZED": "1",
    "GOMEMLIMIT": "plenty",
    "RABBITMQ_DEFAULT_USER": "shop",
    "RABBITMQ_NODE_PORT": "5673",
    "ERL_FLAGS": "+no-such-flag",
    "JAVA_TOOL_OPTIONS": "-XX:+UseG1GC",
    "JDK_JAVA_OPTIONS": "--no-such-option",
    "SERVER_JVMFLAGS": "--no-such-option",
    "KAFKA_OPTS": "--no-such-option",
    **dict.fromkeys(["http_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"], NO_PROXY_LISTENS),
    **dict.fromkeys(["no_proxy", "NO_PROXY"], ""),
}

DOTFILES = {
    ".psqlrc": "\\quit\n",
    ".my.cnf": "a line without a group\n",
    ".erlang": "halt(1).\n",
    ".popt": "rsync alias --daemon --no-such-option\n",
}


def variables_with_home(home: Path) -> dict[str, str]:
    for name, text in DOTFILES.items():
        (home / name).write_text(text)
    return VARIABLES | {"HOME": str(home)}
