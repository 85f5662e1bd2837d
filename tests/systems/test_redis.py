from cutheal.systems import Redis, RedisCluster, RedisSentinel
from tests.systems import applications
from tests.systems.contract import Contract, OperatedContract
from tests.systems.usual_clients import careless_redis

SAFE = {"appendonly": True, "appendfsync": "always"}


class RedisContract(Contract):
    speed = 5
    setting = ("maxclients", 500)
    rejected = {"appendfsync": "sometimes"}

    def read_setting(node):
        return node.api.call("CONFIG", "GET", "maxclients").split()[1]


class TestRedis(RedisContract, OperatedContract):
    system = Redis(settings=SAFE, user="shop", password="a {b}'\\@/", database=2)
    application = applications.RedisApplication
    careless = careless_redis


class TestRedisSentinel(RedisContract):
    system = RedisSentinel(settings=SAFE)
    application = applications.SentinelApplication
    drilled = applications.RedisApplication


class TestRedisCluster(RedisContract):
    system = RedisCluster(settings=SAFE)
    application = applications.RedisClusterApplication
    key = "numbers"
    is_drilled_at_one_address = False
