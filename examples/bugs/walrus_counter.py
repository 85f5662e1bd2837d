"""walrus inherits redis-py's retries, which repeat a write whose reply is lost. The test is expected to fail.

pip install walrus==0.9.8 redis==8.2.1
"""

import pytest

walrus = pytest.importorskip("walrus")


def test_an_increment_counts_once(redis_link):
    counter = walrus.Database(host=redis_link.host, port=redis_link.port).counter("visits")
    with redis_link.cut("lose_replies", matching="INCRBY", reset=True):
        assert counter.incr() == 1
