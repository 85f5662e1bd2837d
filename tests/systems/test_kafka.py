import re

import pytest

from cutheal import Unsupported
from cutheal.systems import Kafka
from tests.systems import applications
from tests.systems.contract import Contract, within_s


@pytest.mark.takes_long
class TestKafka(Contract):
    system = Kafka(settings={"log.flush.interval.messages": 1})
    speed = 2
    application = applications.KafkaApplication
    is_drilled_at_one_address = False
    setting = ("num.io.threads", 4)
    rejected = {"num.io.threads": "many"}

    def read_setting(node):
        return re.findall(r"num.io.threads = (.*)", node.log.path.read_text())[-1]

    @pytest.mark.parametrize(
        ("replicas", "remedy"), [(1, "replication factor"), (3, "min.insync.replicas=3")]
    )
    def test_a_topic_that_needs_all_of_its_replicas_cannot_fail_over(self, cluster, replicas, remedy):
        api, topic = cluster["db-kafka1"].api, f"needs{replicas}"
        settings = {"min.insync.replicas": replicas}
        cluster.wait_until(
            lambda: api.create_topic(topic, replicas, settings), None, within_s=within_s(cluster)
        )
        with pytest.raises(Unsupported, match=remedy):
            cluster.fail_over(key=topic)

    def test_own_functions_find_the_librarys_producer_in_their_connection(self, cluster):
        connection = self.system.clients().connect(cluster["db-kafka1"].plan)
        assert isinstance(connection.producer, pytest.importorskip("confluent_kafka").Producer)

    def test_each_replica_reports_its_position(self, cluster):
        self.assert_positions_advance(cluster, "cutheal")
