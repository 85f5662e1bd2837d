"""A system with a password puts it into its URLs, and lets no account in without it."""

from contextlib import closing
from urllib.parse import urlsplit

import amqp
import psycopg
import pymysql
import pytest
import redis

from cutheal import ProgramError
from cutheal.systems import Galera, MySQL, Patroni, Postgres, RabbitMQ, Redis, RedisCluster, RedisSentinel
from tests.systems import applications
from tests.systems.contract import wait_for_writes

ACCOUNT = {"user": "shop", "password": "a {b}'\"\\@/:$"}


def log_in_to_postgres(host, port, user):
    with pytest.raises(psycopg.OperationalError, match="password"):
        psycopg.connect(host=host, port=port, user=user or "postgres", dbname="postgres", password="wrong")


def log_in_to_mysql(host, port, user):
    for name in [user] if user else ["root", "replication", "anyone"]:
        with pytest.raises(pymysql.OperationalError, match="Access denied"):
            pymysql.connect(host=host, port=port, user=name, ssl_disabled=True)


def log_in_to_redis(host, port, user):
    login = {"username": user, "password": "wrong"} if user else {}
    with redis.Redis(host, port, retry=None, **login) as client, pytest.raises(redis.AuthenticationError):
        client.ping()


def log_in_to_rabbitmq(host, port, user):
    with pytest.raises(amqp.AccessRefused):
        amqp.Connection(f"{host}:{port}", user or "guest").connect()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "application", "fail_to_log_in"),
    [
        (Postgres(**ACCOUNT, database="my-shop"), applications.PostgresApplication, log_in_to_postgres),
        (Patroni(**ACCOUNT, database="my-shop"), applications.PostgresApplication, log_in_to_postgres),
        (MySQL(**ACCOUNT, database="my-shop"), applications.GaleraApplication, log_in_to_mysql),
        (Galera(**ACCOUNT, database="my-shop"), applications.GaleraApplication, log_in_to_mysql),
        (Redis(**ACCOUNT, database=3), applications.RedisApplication, log_in_to_redis),
        (
            RedisSentinel(user="shop", password="a{b}\\@/:$", database=3),
            applications.RedisApplication,
            log_in_to_redis,
        ),
        (RedisCluster(**ACCOUNT), applications.RedisClusterApplication, log_in_to_redis),
        (RabbitMQ(1, **ACCOUNT, database="my-shop"), applications.RabbitApplication, log_in_to_rabbitmq),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_only_the_password_of_the_url_gets_a_client_in(cluster_factory, system, application, fail_to_log_in):
    cluster = cluster_factory(program=system)
    with cluster.check("set", within_s=120) as clients:
        wait_for_writes(cluster, clients)
        if not isinstance(system, Galera | RabbitMQ | RedisCluster):
            cluster.fail_over(by="switchover")
    if isinstance(system, RedisSentinel):  # Its servers and sentinels have rewritten their files by now.
        cluster["redis1"].restart()
        cluster["sentinel1"].restart()
    cluster.restore()
    url = cluster.url if isinstance(system, RedisCluster) else cluster.primary_url
    parts = urlsplit(url)
    assert (parts.username, parts.path[1:]) == ("shop", str(system.database or ""))
    with closing(application(url, [(parts.hostname, parts.port)], timeout_s=30)) as client:
        client.add(1)
        assert client.numbers() == {1}
    for node in (node for node in cluster.nodes if "etcd" not in node.name):
        for user in ("shop", None):
            fail_to_log_in(node.host, node.port, user)


@pytest.mark.parametrize(
    ("system", "arguments"),
    [
        (Postgres, {"user": "a'b"}),
        (Postgres, {"password": ""}),
        (Postgres, {"password": 1234}),
        (MySQL, {"user": "root"}),
        (Redis, {"database": "shop"}),
        (Redis, {"database": 16}),
        (RedisSentinel, {"password": "a b"}),
        (RedisCluster, {"database": 1}),
    ],
)
def test_an_invalid_account_is_named(system, arguments):
    with pytest.raises(ProgramError, match=f"^{system.__name__}: {next(iter(arguments))}.*$"):
        system(**arguments)
