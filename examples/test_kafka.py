"""Kafka in KRaft mode: a producer follows the failover of a partition's leader, and loses no message.

Copy this file as it is. It needs Java, `pip install confluent-kafka`, and Kafka 3.3 or newer, unpacked in the
directory that KAFKA_HOME names.
"""

from contextlib import closing

import pytest

from cutheal.systems import Kafka

kafka = pytest.importorskip("confluent_kafka", reason="no confluent_kafka (pip install confluent-kafka)")


@pytest.mark.cluster(program=Kafka(), speed=2)
def test_no_message_is_lost_in_a_failover(cluster):
    producer = kafka.Producer({"bootstrap.servers": cluster.url, "enable.idempotence": True})
    producer.produce("events", b"before")
    assert producer.flush(60) == 0
    cluster.fail_over(key="events")
    producer.produce("events", b"after")
    assert producer.flush(60) == 0
    with closing(kafka.Consumer({"bootstrap.servers": cluster.url, "group.id": "test"})) as consumer:
        consumer.assign([kafka.TopicPartition("events", 0, 0)])
        assert [message.value() for message in consumer.consume(2, timeout=60)] == [b"before", b"after"]
