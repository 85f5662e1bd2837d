"""A saq worker reconnects without a pause while Redis is down. The test is expected to fail.

pip install 'saq[redis]==0.26.4' typing-extensions
"""

import asyncio
from contextlib import suppress

import pytest

saq = pytest.importorskip("saq")

OUTAGE_S = 1.0


async def attempts_during_outage(redis_link):
    queue = saq.Queue.from_url(f"redis://{redis_link.address}")
    worker = saq.Worker(queue, functions=[], concurrency=1)
    dequeue, attempts = queue.dequeue, []

    def counted_dequeue(**arguments):
        attempts.append(arguments)
        return dequeue(**arguments)

    queue.dequeue = counted_dequeue
    running = asyncio.create_task(worker.start())
    await redis_link.until(lambda: attempts, bool, within_real_s=10)
    with redis_link.cut("refuse"), suppress(TimeoutError):
        await asyncio.wait_for(asyncio.shield(running), OUTAGE_S)
    await worker.stop()
    await queue.disconnect()
    return len(attempts)


def test_a_worker_pauses_between_attempts(redis_link):
    assert asyncio.run(attempts_during_outage(redis_link)) < 50
