"""An application for each system, which uses its usual client with nothing but the URL or the addresses.

Each stores numbers, and keeps one client for its whole life. As a script, it stores one number at its start,
without retrying: `python applications.py CLASS NUMBER URL ADDRESSES`.
"""

import asyncio
import signal
import socket
import sys
from contextlib import closing, contextmanager, suppress
from importlib import import_module
from urllib.parse import unquote, urlsplit


class Application:
    module = ""

    def __init__(self, url, addresses, timeout_s=2):
        self.url, self.addresses, self.timeout_s = url, addresses, timeout_s
        self.library = import_module(self.module)
        self.client = self.connect()

    def connect(self):
        return None

    def close(self):
        if self.client is not None:
            self.client.close()


class SentinelApplication(Application):
    module = "redis"

    def connect(self):
        self.sentinels = self.library.Sentinel(self.addresses, socket_timeout=self.timeout_s)
        return self.sentinels.master_for(urlsplit(self.url).path[1:])

    def add(self, number):
        self.client.sadd("numbers", number)

    def numbers(self):
        return set(map(int, self.client.smembers("numbers")))

    def close(self):
        for client in (self.client, *self.sentinels.sentinels):
            client.connection_pool.disconnect()


class RedisApplication(SentinelApplication):
    def connect(self):
        retried = [self.library.ReadOnlyError]
        return self.library.from_url(self.url, socket_timeout=self.timeout_s, retry_on_error=retried)

    close = Application.close


class RedisClusterApplication(SentinelApplication):
    def connect(self):
        return self.library.RedisCluster.from_url(self.url, socket_timeout=self.timeout_s)

    close = Application.close


class PostgresApplication(Application):
    """psycopg connects with libpq, a C library."""

    module = "psycopg"

    def execute(self, statement):
        with self.library.connect(
            self.url,
            autocommit=True,
            connect_timeout=self.timeout_s,
            tcp_user_timeout=1000 * self.timeout_s,
            keepalives_idle=1,
            keepalives_interval=1,
        ) as connection:
            connection.execute("CREATE TABLE IF NOT EXISTS numbers (n int)")
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def add(self, number):
        self.execute(f"INSERT INTO numbers (n) VALUES ({number})")

    def numbers(self):
        return {number for (number,) in self.execute("SELECT n FROM numbers")}


class GaleraApplication(PostgresApplication):
    module = "pymysql"

    def execute(self, statement):
        url = urlsplit(self.url)
        options = {
            "user": url.username,
            "database": url.path[1:],
            "password": unquote(url.password or ""),
            "connect_timeout": self.timeout_s,
            "ssl_disabled": True,
            "read_timeout": 3 * self.timeout_s,
        }
        errors = []
        for host, port in self.addresses:
            try:
                connection = self.library.connect(host=host, port=port, autocommit=True, **options)
                with connection, connection.cursor() as cursor:
                    cursor.execute("CREATE TABLE IF NOT EXISTS numbers (id serial PRIMARY KEY, n int)")
                    cursor.execute(statement)
                    return cursor.fetchall()
            except self.library.OperationalError as error:
                errors.append(error)
        raise ConnectionError(errors)


class MongoApplication(Application):
    module = "pymongo"

    def connect(self):
        return self.library.MongoClient(self.url, timeoutMS=3000 * self.timeout_s)

    def add(self, number):
        self.client.shop.numbers.insert_one({"n": number})

    def numbers(self):
        return {found["n"] for found in self.client.shop.numbers.find()}


class EtcdApplication(Application):
    """etcdctl is a subprocess."""

    module = "subprocess"

    def run(self, *arguments):
        argv = ["etcdctl", "--endpoints", self.url, "--command-timeout", f"{self.timeout_s}s", *arguments]
        ran = self.library.run(argv, capture_output=True, text=True)
        if ran.returncode:
            raise ConnectionError(ran.stderr)
        return ran.stdout

    def add(self, number):
        self.run("put", f"numbers/{number}", str(number))

    def numbers(self):
        return set(map(int, self.run("get", "numbers/", "--prefix", "--print-value-only").split()))


class NodecoreApplication(Application):
    """Like the clients of Nacos, it tries one server after another."""

    module = "requests"

    def send(self, method, path, **parameters):
        for server in self.url.split(","):
            with self.library.Session() as session, suppress(self.library.RequestException):
                session.trust_env = False
                url = f"http://{server}/nacos/v1/ns/{path}"
                response = session.request(method, url, params=parameters, timeout=self.timeout_s)
                if response.ok:
                    return response
        raise ConnectionError(f"no server has accepted {method} {path}")

    def add(self, number):
        self.send(
            "POST", "instance", serviceName="numbers", ip="127.0.0.1", port=number + 1, ephemeral="false"
        )

    def numbers(self):
        hosts = self.send("GET", "instance/list", serviceName="numbers").json()["hosts"]
        return {host["port"] - 1 for host in hosts}


class ZooKeeperApplication(Application):
    module = "kazoo.client"

    def connect(self):
        client = self.library.KazooClient(self.url, timeout=40)
        create_connection = client.handler.create_connection

        def with_user_timeout(*arguments, **options):
            """kazoo pings only when it is idle, so a busy client would never leave a silent server."""
            connection = create_connection(*arguments, **options | {"timeout": self.timeout_s})
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000 * self.timeout_s)
            return connection

        client.handler.create_connection = with_user_timeout
        client.start(10 * self.timeout_s)
        return client

    def add(self, number):
        self.client.ensure_path_async(f"/numbers/{number}").get(timeout=self.timeout_s)

    def numbers(self):
        self.client.sync_async("/numbers").get(timeout=self.timeout_s)
        return set(map(int, self.client.get_children_async("/numbers").get(timeout=self.timeout_s)))

    def close(self):
        self.client.stop()
        self.client.close()


class NatsApplication(Application):
    """It learns of the other servers from the one in the URL."""

    module = "nats"

    def connect(self):
        self.runner = asyncio.Runner()

        async def ignore(error):
            pass

        connecting = self.library.connect(
            self.url,
            connect_timeout=self.timeout_s,
            reconnect_time_wait=0.1,
            max_reconnect_attempts=-1,
            ping_interval=self.timeout_s,
            error_cb=ignore,
        )
        self.streams = (client := self.runner.run(connecting)).jetstream(timeout=self.timeout_s)
        return client

    def add(self, number):
        self.runner.run(self.streams.add_stream(name="numbers", num_replicas=3))
        self.runner.run(self.streams.publish("numbers", str(number).encode()))

    def numbers(self):
        last = self.runner.run(self.streams.stream_info("numbers")).state.last_seq
        return {int(self.runner.run(self.streams.get_msg("numbers", seq + 1)).data) for seq in range(last)}

    def close(self):
        with self.runner, suppress(OSError):
            self.runner.run(self.client.close())


class RabbitApplication(Application):
    """kombu tries a list of URLs in turn."""

    module = "kombu"

    @contextmanager
    def channel(self):
        server = urlsplit(self.url).netloc.partition("@")[2]
        urls = [self.url.replace(server, f"{host}:{port}") for host, port in self.addresses]
        options = {"confirm_publish": True, "read_timeout": 3 * self.timeout_s}
        with self.library.Connection(urls, transport_options=options) as connection:
            channel = connection.ensure_connection(max_retries=3, reraise_as_library_errors=False).channel()
            channel.queue_declare(
                "numbers", durable=True, auto_delete=False, arguments={"x-queue-type": "quorum"}
            )
            yield channel

    def add(self, number):
        with self.channel() as channel:
            channel.basic_publish(channel.prepare_message(b"%d" % number), routing_key="numbers")

    def numbers(self):
        with self.channel() as channel:
            return {int(message.body) for message in iter(lambda: channel.basic_get("numbers"), None)}


class KafkaApplication(Application):
    """confluent-kafka connects with librdkafka, a C library."""

    module = "confluent_kafka"

    def connect(self):
        self.settings = {"bootstrap.servers": self.url, "log_level": 0}
        return self.library.Producer(self.settings)

    def add(self, number):
        errors = []
        self.client.produce("numbers", str(number), on_delivery=lambda error, _: errors.append(error))
        self.client.flush(10 * self.timeout_s)
        if errors != [None]:
            raise ConnectionError(errors)

    def numbers(self):
        with closing(self.library.Consumer(self.settings | {"group.id": "test"})) as consumer:
            partition = self.library.TopicPartition("numbers", 0, 0)
            _, end = consumer.get_watermark_offsets(partition, timeout=5) or (0, 0)
            consumer.assign([partition])
            return {int(record.value()) for record in consumer.consume(end, timeout=5) if not record.error()}

    def close(self):
        self.client = None


if __name__ == "__main__":
    name, number, url, listed = sys.argv[1:]
    addresses = [(host, int(port)) for host, port in (address.split(":") for address in listed.split(","))]
    with closing(globals()[name](url, addresses, timeout_s=300)) as application:
        application.add(int(number))
    print("stored", flush=True)
    signal.pause()
