"""Kafka in KRaft mode."""

import os
import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cutheal import Clients, Command, ExternalProgram, HostPort, Node, NodePlan, NotInstalled
from cutheal.systems import java
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.kafka_wire import KafkaWire
from cutheal.systems.ready_made import (
    BRING_BACK,
    OWN_NAME,
    ReadyMade,
    free_port,
    host_of,
    majority_problem,
    only_key,
)
from cutheal.systems.settings import (
    as_lines,
)
from cutheal.systems.software import Installation, Software, client_library
from cutheal.systems.versions import numbers_in


class Jars(Software):
    """Finds the jar of the server. Its scripts are not needed, and Maven does not have them."""

    def servers(self, bin_dir: str | Path | None) -> Iterator[Path]:
        script = shutil.which(self.executables[0])
        usual = [os.environ.get("KAFKA_HOME"), script and Path(script).resolve().parent, "/opt/kafka"]
        for given in filter(None, usual if bin_dir is None else [bin_dir]):
            home = Path(given).expanduser().absolute()
            for directory in (home, home / "libs", home.parent / "libs"):
                yield from sorted(directory.glob("kafka_2.*-*[0-9].jar"))

    def identify(self, server: Path) -> Installation:
        return Installation(self, server, numbers_in(server.name.partition("-")[2]))

    def absent(self, bin_dir: str | Path | None) -> NotInstalled:
        if bin_dir is None:
            return self.missing()
        return NotInstalled(f"bin_dir: there is no kafka_2.*.jar in {bin_dir}, or in its libs")


SOFTWARE = Jars(
    name="Kafka",
    executables=["kafka-server-start.sh"],
    install="mkdir /opt/kafka && tar xf kafka_2.13-*.tgz --strip-components=1 -C /opt/kafka",
    oldest=(3, 3),
)

CONTROLLER_PORT = 9093
CLUSTER_ID = "Y3V0aGVhbC1jbHVzdGVyMQ"
RESPONSE_WITHIN_REAL_S = 3
REGISTRATION_WITHIN_MS = 3_600_000

START = """#!/bin/sh
set -e
echo "node.id=$1" | cat kafka.properties - > server.properties
shift
if [ ! -e log/meta.properties ]; then
    "$@" kafka.tools.StorageTool format --cluster-id "$CLUSTER_ID" --config server.properties
fi
exec "$@" kafka.Kafka server.properties
"""

LOG4J = {
    "log4j.properties": "log4j.rootLogger=INFO, out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\n"
    "log4j.appender.out.layout=org.apache.log4j.SimpleLayout\n"
}
LOGGING = (
    "-Dlog4j.configuration=file:log4j.properties",
    "-Dlog4j2.configurationFile=none",
    "-Dlog4j2.level=INFO",
)
"""Kafka 3 logs with Log4j 1, and Kafka 4 with Log4j 2. Both are made to write to the node's log."""


@dataclass(frozen=True)
class Kafka(ReadyMade):
    """Three Kafka servers, each a broker and a controller. The `key` is a topic, or "topic/partition".

    `settings` are those of server.properties. `bin_dir` is the `bin` directory of a release, or a directory
    with its jars. The default is KAFKA_HOME, or else /opt/kafka. See `ReadyMade` for the arguments.

    cutheal sets the default replication factor and those of the internal topics to 3, or to `nodes` if that
    is less. `initial.broker.registration.timeout.ms` is an hour, so that a slow start ends no broker. Java
    gets the options that `ZooKeeper` has. `speed=` may be up to 2, because Kafka elects no leader at 5.

    Example:
        @pytest.mark.cluster(program=Kafka())
        def test_failover(cluster):
            producer = confluent_kafka.Producer({"bootstrap.servers": cluster.url})
            producer.produce("orders", b"first")
            producer.flush()
            cluster.fail_over(key="orders")
    """

    name = "Kafka"
    client_errors = (
        "confluent_kafka:KafkaException",
        "kafka.errors:KafkaError",
        "aiokafka.errors:KafkaError",
    )
    rejection = (
        r"(?<=ConfigException: ).*|(?<=IllegalArgumentException: )requirement failed.*|^Invalid value .*"
    )
    max_speed = 2
    why_no_faster = "its servers would miss their timeouts while Java loads their classes"
    last_words = (  # A server that has waited in vain may only be on a slow machine.
        r"(Encountered fatal fault|Exiting Kafka due to fatal exception).*\n(?!.*(waiting|Time|Cancel)).*"
    )
    reserved = (
        "listeners",
        "advertised.listeners",
        "node.id",
        "process.roles",
        "controller.quorum.voters",
        "log.dirs",
    )

    def installation(self) -> Installation:
        return self._find(SOFTWARE)

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port = self._names(prefix, "kafka"), free_port(9092)
        numbered = list(enumerate(names, 1))
        settings = {
            "process.roles": "broker,controller",
            "controller.quorum.voters": ",".join(
                f"{number}@{host_of(name)}:{CONTROLLER_PORT}" for number, name in numbered
            ),
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://:{port},CONTROLLER://:{CONTROLLER_PORT}",
            "advertised.listeners": "PLAINTEXT://{address}",
            "log.dirs": "log",
            # A broker would exit after a minute without a quorum, and a slow start can take longer.
            "initial.broker.registration.timeout.ms": REGISTRATION_WITHIN_MS,
            "default.replication.factor": self._replicas,  # With 1, no topic would survive a failure.
            "offsets.topic.replication.factor": self._replicas,
            "transaction.state.log.replication.factor": self._replicas,
            "transaction.state.log.min.isr": self._replicas // 2 + 1,
            **self.settings,
        }
        libraries = self.installation().server.parent
        run = [str(java.find_java().server), *java.OPTIONS, *LOGGING, "-cp", f"{libraries}/*"]
        argv_of = {name: ["./start", str(number), *run] for number, name in numbered}
        command = Command(
            argv_of[names[0]],
            argv_of=argv_of,
            files={"start": START, "kafka.properties": as_lines(settings), **LOG4J},
            env={"CLUSTER_ID": CLUSTER_ID},
            netns=True,
            port=port,
        )
        broker = self._program(command, KafkaWire, ready=_is_registered, leader=_leads_partition, timeout_s=2)
        return dict.fromkeys(names, broker)

    @property
    def _replicas(self) -> int:
        return min(self.nodes, 3)

    def url(self, addresses: Sequence[HostPort]) -> str:
        return ",".join(map(str, addresses))

    def form(self, nodes: Sequence[Node]) -> str | None:
        views = {node: node.api.metadata() for node in nodes}
        for node, view in views.items():
            if len(view.brokers) < len(nodes):
                return f"{node.name} knows {len(view.brokers)} brokers"
        for node, view in views.items():
            if OWN_NAME not in view.topics:
                # It is on every broker, so that it accepts writes for as long as the controllers do.
                safe = {"min.insync.replicas": self.nodes // 2 + 1, "cleanup.policy": "delete"}
                with self._giving_up_on("(?i)authorization failed"):
                    node.api.create_topic(OWN_NAME, self.nodes, safe)
                return f"{node.name} does not know the topic {OWN_NAME}"
            for topic, partitions in view.topics.items():
                if any(len(partition.in_sync) < len(partition.replicas) for partition in partitions.values()):
                    return f"{node.name} knows of a replica of {topic} that is not in sync"
        return None

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        topic, number = _split(key or OWN_NAME)
        views = {node: node.api.metadata() for node in (leader, *others)}
        for node, view in views.items():  # Clients may ask any broker for the leader.
            partition = view.topics.get(topic, {}).get(number)
            if partition is None or partition.leader != view.brokers.get(leader.address):
                raise ServerError(f"{node.name} does not yet send clients there")
        writers = [node for node in views if _leads_partition(node.api)]
        if not writers:
            raise ServerError(f"the topic {OWN_NAME} has no leader")
        with self._giving_up_on("MESSAGE_TOO_LARGE|INVALID_RECORD|INVALID_TIMESTAMP"):
            writers[0].api.produce(OWN_NAME)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        brokers = self._names(old.name.rpartition("kafka")[0], "kafka")
        if problem := majority_problem("controllers", brokers, others):
            return problem
        (topic, number), view = _split(key or OWN_NAME), old.api.metadata()
        replicas = view.topics[topic][number].replicas
        if len(replicas) == 1:
            return f"the topic {topic} has only one replica; create it with a replication factor of 3"
        left = sum(_id_of(node) in replicas for node in others)
        needed = int(old.api.topic_setting(topic, "min.insync.replicas"))
        if left >= needed:
            return None
        remedy = BRING_BACK if needed < len(replicas) else "lower that, or give the topic more replicas"
        return f"{left} replicas of {topic} would be left, but it has min.insync.replicas={needed}; {remedy}"

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        """Only a replica that counts as in sync can be elected, and with `acks=1` even that may be behind."""
        topic, number = _split(key or OWN_NAME)
        partition = leader.api.metadata().topics[topic][number]
        return {
            node: node.api.end_offset(topic, number) if _id_of(node) in partition.in_sync else -1
            for node in (leader, *others)
            if _id_of(node) in partition.replicas
        }

    def default_key(self, nodes: Sequence[Node]) -> str:
        return only_key(
            "topics", [name for name in nodes[0].api.metadata().topics if not name.startswith("__")]
        )

    def clients(self) -> Clients:
        client_library("confluent_kafka", "confluent-kafka")
        return Clients(
            connect=Producer, store={"set": {"add": Producer.add, "read": Producer.read}}, is_log=True
        )


class Producer:
    """A connection of `cluster.check`. `producer` is confluent-kafka's, idempotent and with `acks=all`."""

    def __init__(self, node: NodePlan) -> None:
        self._kafka = client_library("confluent_kafka", "confluent-kafka")
        self._common = {"bootstrap.servers": node.address, "log_level": 0}
        timeout_ms = RESPONSE_WITHIN_REAL_S * 1000
        safe = {"enable.idempotence": True, "acks": "all", "linger.ms": 0, "message.timeout.ms": timeout_ms}
        self.producer = self._kafka.Producer(self._common | safe)

    def add(self, key: str, value: object) -> int:
        """Send a record, and return its offset once it is acknowledged."""
        results: list[tuple[Any, Any]] = []
        self.producer.produce(
            OWN_NAME, str(value), key, partition=0, on_delivery=lambda *result: results.append(result)
        )
        self.producer.flush(2 * RESPONSE_WITHIN_REAL_S)
        if not results or results[0][0] or results[0][1].offset() is None:
            raise ServerError(
                f"the record was not acknowledged: {results[0][0] if results else 'no response'}"
            )
        return int(results[0][1].offset())

    def read(self, key: str) -> list[bytes]:
        """Read up to a new marker. A deposed leader does not have it, and so cannot end the read early."""
        end = self.add("marker", "end")
        consumer = self._kafka.Consumer(self._common | {"group.id": OWN_NAME, "enable.auto.commit": False})
        try:
            consumer.assign([self._kafka.TopicPartition(OWN_NAME, 0, self._kafka.OFFSET_BEGINNING)])
            values: list[bytes] = []
            while (record := consumer.poll(RESPONSE_WITHIN_REAL_S)) is not None and not record.error():
                if record.offset() >= end:
                    return values
                if record.key() == key.encode():
                    values.append(record.value())
        finally:
            consumer.close()
        raise ServerError("the topic has not delivered the marker")


def _id_of(node: Node) -> int:
    return numbers_in(node.name)[-1]


def _split(key: str) -> tuple[str, int]:
    topic, _, number = key.partition("/")
    return topic, int(number or 0)


def _is_registered(api: KafkaWire) -> bool:
    return api.address in api.metadata().brokers


def _leads_partition(api: KafkaWire, key: str = OWN_NAME) -> bool:
    (topic, number), view = _split(key), api.metadata()
    partition = view.topics.get(topic, {}).get(number)
    return partition is not None and partition.leader == view.brokers.get(api.address)
