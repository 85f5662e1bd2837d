import pytest

from cutheal.systems import RabbitMQ
from tests.systems import applications
from tests.systems.contract import Contract, require


class TestRabbitMQ(Contract):
    system = RabbitMQ()
    speed = 5  # At normal speed, version 3.10 can stay down after a partition; see the reference.
    application = applications.RabbitApplication
    setting = ("cluster_name", "shop")
    rejected = {"chanel_max": 100}

    def read_setting(node):
        return node.api.request("GET", "cluster-name")["name"]


@pytest.mark.slow
@pytest.mark.systems
def test_before_3_11_only_the_feature_flags_of_the_server_itself_are_enabled(cluster_factory):
    """A peer that is still starting knows no other flags, and a node that sends it one crashes."""
    system = require(RabbitMQ(nodes=1))
    is_affected = system.installation().version < (3, 11)
    flags = cluster_factory(program=system).nodes[0].api.request("GET", "feature-flags")
    stable = [flag for flag in flags if flag["stability"] == "stable"]
    expected = [flag for flag in stable if flag["provided_by"] == "rabbit" or not is_affected]
    assert expected
    assert [flag for flag in stable if flag["state"] == "enabled"] == expected
