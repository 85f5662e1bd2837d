"""dramatiq's rate limiters apply a write twice if its reply is lost. Both tests are expected to fail.

pip install dramatiq==2.2.1 redis==8.2.1
"""

import pytest

backends = pytest.importorskip("dramatiq.rate_limits.backends")
rate_limits = pytest.importorskip("dramatiq.rate_limits")


def test_a_free_mutex_can_be_acquired(redis_link):
    """redis-py repeats `SET NX`, so the caller finds its own lock. That stays for 15 minutes."""
    backend = backends.RedisBackend(host=redis_link.host, port=redis_link.port)
    mutex = rate_limits.ConcurrentRateLimiter(backend, "mutex")
    with (
        redis_link.cut("lose_replies", matching="\r\nNX\r\n", reset=True),
        mutex.acquire(raise_on_failure=False) as is_acquired,
    ):
        assert is_acquired


def test_an_increment_counts_once(redis_link):
    """A connection error under `WATCH` raises `WatchError`, at which the loop starts over."""
    backend = backends.RedisBackend(url=f"redis://{redis_link.address}")
    with redis_link.cut("lose_replies", matching="EXEC", reset=True):
        backend.incr("count", 1, maximum=10, ttl=60_000)
    assert backend.client.get("count") == b"1"
