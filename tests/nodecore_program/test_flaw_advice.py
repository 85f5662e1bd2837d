"""A failure names the profile `corrected` if the test has met a known flaw of `documented`."""

import re

from tests.fixtures.conftest import InnerRun

TESTS = """
import pytest
from cutheal import Instance

pytestmark = pytest.mark.cluster(nodes=2, profile="documented", config={"timings.report_timeout_s": 100})
WEB = Instance("10.0.0.1", 8080)

def write_in_a_partition(cluster, owner):
    s1, s2 = cluster.nodes
    with cluster.isolate(s2, cut="refuse"):
        cluster.wait_members({s1: [s1], s2: [s2]}, within_s=60)
        s2.api.register(cluster.service_owned_by(owner), WEB)
    assert False

def test_a_second_owner(cluster):
    write_in_a_partition(cluster, owner="s1")

def test_the_usual_owner(cluster):
    write_in_a_partition(cluster, owner="s2")

@pytest.mark.cluster(profile="corrected")
def test_a_second_owner_in_the_other_profile(cluster):
    write_in_a_partition(cluster, owner="s1")

def test_a_delete_on_another_node(cluster):
    s1, s2 = cluster.nodes
    service = cluster.service_owned_by(s1)
    s1.api.register(service, WEB)
    cluster.wait_converged(within_s=60)
    s2.api.delete_service(service)
    assert False
"""


def test_only_a_failure_that_has_met_a_flaw_names_the_other_profile(inner: InnerRun) -> None:
    result = inner("--tb=short", "-rN", test=TESTS)
    result.assert_outcomes(failed=4)
    _, *parts = re.split(r"^_+ (test_\w+) _+$", result.stdout.str(), flags=re.MULTILINE)
    reports = dict(zip(parts[::2], parts[1::2], strict=True))
    advised = {name for name, report in reports.items() if 'profile="corrected"' in report}
    assert advised == {"test_a_second_owner", "test_a_delete_on_another_node"}
