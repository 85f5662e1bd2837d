"""Times the start, a partition and the end of a Compose application with 3 services, and with 30.

pytest tests/measurements/large_compose.py -qs
"""

from time import monotonic

import pytest

from cutheal import Compose
from cutheal.harness.machine.containers.engine import find_engine
from tests.measurements.large_inputs import show
from tests.programs.containers.images import make_redis


@pytest.mark.timeout(0)
@pytest.mark.cutheal_accept("idle-fault")
def test_compose(cluster_factory, tmp_path):
    service = f"{{image: {make_redis(find_engine())}, expose: [6379]}}"

    def whole_test_s(services):
        file = tmp_path / f"compose-{services}.yaml"
        file.write_text("services:\n" + "".join(f"  s{number}: {service}\n" for number in range(services)))
        began = monotonic()
        cluster = cluster_factory(nodes=Compose(file))
        cluster.isolate("s0").heal()
        cluster.close()
        return monotonic() - began

    whole_test_s(2)  # The first cluster also pays for imports and for the launcher.
    show("a Compose application with 30 services", whole_test_s(30), "with 3", whole_test_s(3))
