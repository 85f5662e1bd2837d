import os

import pytest
from shop import jobs


@pytest.mark.parametrize("name", [name for name in vars(jobs) if name.startswith(("buggy_", "correct_"))])
def test_call(name, request):
    result = getattr(jobs, name)()
    if name.endswith("_thread"):
        stopping, thread = result
        request.addfinalizer(thread.join)
        request.addfinalizer(stopping.set)


def test_pool():
    jobs.pools[os.environ.get("POOL_LEAKS_AFTER", "none")].ping()
