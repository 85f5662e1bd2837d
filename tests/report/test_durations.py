"""A fault has one duration, in the headline, in the summary's table and on the timeline."""

import re

import pytest

from tests.fixtures.conftest import inner, link_server

__all__ = ["inner", "link_server"]

pytestmark = pytest.mark.takes_long

FAILING_TEST = """
import pytest

@pytest.mark.cluster(nodes=3, profile="documented")
def test_nodecore(cluster):
    cluster.check_replication("partition", for_s=30, within_s=60)
"""


@pytest.mark.slow
def test_the_headline_of_a_scaled_cluster_has_the_duration_of_its_bar(inner, pytester, page):
    pytester.makepyfile(test_store=FAILING_TEST)
    result = inner("--cutheal-bundles=bundles")
    (report,) = pytester.path.glob("bundles/*/report.html")
    page.goto(report.as_uri())
    bars_s = page.evaluate("faults.map((fault) => (fault.end - fault.begin) / 1000)")
    (in_headline,) = re.findall(r"cut off for ([\d.]+) s", page.inner_text("h1"))
    (in_table,) = re.findall(r"partition +failed.* ([\d.]+) s", result.stdout.str())
    assert float(in_headline) == pytest.approx(bars_s[-1], abs=0.06)
    assert float(in_table) == pytest.approx(max(bars_s), abs=0.06)
