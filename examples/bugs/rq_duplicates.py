"""rq applies a transaction twice if its reply is lost. Both tests are expected to fail.

pip install rq==3.1.0 redis==8.2.1
"""

import pytest
import redis

rq = pytest.importorskip("rq")


def test_a_job_that_ran_once_has_one_result(redis_link):
    """A connection error under `WATCH` raises `WatchError`, at which `handle_job_success` starts over."""
    queue = rq.Queue(connection=redis.Redis.from_url(f"redis://{redis_link.address}"))
    job = queue.enqueue("math.sqrt", 4)
    with redis_link.cut("lose_replies", matching="XADD", reset=True):
        rq.SimpleWorker([queue], connection=queue.connection).work(burst=True)
    assert len(job.results()) == 1


def test_a_job_is_enqueued_once(redis_link):
    """`Redis()` retries by default, and `from_url()` does not."""
    queue = rq.Queue(connection=redis.Redis(redis_link.host, redis_link.port))
    with redis_link.cut("lose_replies", matching="RPUSH", reset=True):
        job = queue.enqueue("math.sqrt", 4)
    assert queue.job_ids == [job.id]
