"""Times the start, a partition and the end of a Compose application with 3 services, and with 30.

pytest tests/measurements/large_compose.py -qs
"""

import pytest

from cutheal import Compose
from tests.measurements.timing import show_ratio, time_s
from tests.programs.containers.conftest import engine, redis_image  # noqa: F401 - fixtures


@pytest.mark.timeout(0)
@pytest.mark.cutheal_accept("idle-fault")
def test_compose(cluster_factory, tmp_path, request):
    service = f"{{image: {request.getfixturevalue('redis_image')}, expose: [6379]}}"

    def whole_test(file):
        cluster = cluster_factory(nodes=Compose(file))
        cluster.isolate("s0").heal()
        cluster.close()

    def whole_test_s(services):
        file = tmp_path / f"compose-{services}.yaml"
        file.write_text("services:\n" + "".join(f"  s{number}: {service}\n" for number in range(services)))
        return time_s(lambda: whole_test(file))

    whole_test_s(2)  # The first cluster also pays for imports and for the launcher.
    show_ratio("a Compose application with 30 services", whole_test_s(30), "with 3", whole_test_s(3))
