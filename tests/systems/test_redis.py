from cutheal.systems import RedisCluster, RedisSentinel
from tests.systems import applications
from tests.systems.contract import Contract

SAFE = {"appendonly": True, "appendfsync": "always"}


class RedisContract(Contract):
    speed = 5
    setting = ("maxclients", 500)
    rejected = {"appendfsync": "sometimes"}

    def read_setting(node):
        return node.api.call("CONFIG", "GET", "maxclients").split()[1]


class TestRedisSentinel(RedisContract):
    system = RedisSentinel(settings=SAFE)
    application = applications.SentinelApplication


class TestRedisCluster(RedisContract):
    system = RedisCluster(settings=SAFE)
    application = applications.RedisClusterApplication
