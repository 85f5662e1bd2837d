import re

from cutheal.systems import Kafka
from tests.systems import applications
from tests.systems.contract import Contract


class TestKafka(Contract):
    system = Kafka(settings={"log.flush.interval.messages": 1})
    speed = 2
    application = applications.KafkaApplication
    setting = ("num.io.threads", 4)
    rejected = {"num.io.threads": "many"}

    def read_setting(node):
        return re.findall(r"num.io.threads = (.*)", node.log.path.read_text())[-1]
