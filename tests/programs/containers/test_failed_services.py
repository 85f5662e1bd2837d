"""A service that fails at start without blocking another one makes the test inconclusive."""

import pytest

from cutheal import Compose, NodeDied, ProcessDied

pytestmark = [pytest.mark.usefixtures("compose_tool"), pytest.mark.takes_long]

OPTIONAL_DEPENDENCIES = """
services:
  store:
    image: {image}
    depends_on:
      migrate: {{condition: service_completed_successfully, required: false}}
      cache: {{condition: service_healthy, required: false}}
  migrate: {{image: {image}, entrypoint: [sh, -c, "echo no such table; exit 3"]}}
  cache: {{image: {image}, healthcheck: {{test: [CMD, no-such-program]}}}}
"""

TEST_FILE = """
import pytest
from cutheal import Compose

@pytest.fixture(scope="module")
def shop(cluster_factory_module):
    return cluster_factory_module(nodes=Compose("compose.yaml"))

def test_store_runs(shop):
    assert shop["store"].is_running
"""


@pytest.fixture
def run_pytest(tmp_path, redis_image, warm_pytest):
    (tmp_path / "compose.yaml").write_text(OPTIONAL_DEPENDENCIES.format(image=redis_image))
    (tmp_path / "test_shop.py").write_text(TEST_FILE)

    def run(*options):
        output = tmp_path / "output.txt"
        with warm_pytest.start(["-q", *options], directory=tmp_path, stdout=output, stderr=output) as process:
            return process.wait(), output.read_text()

    return run


@pytest.mark.slow
def test_failed_optional_dependencies_are_a_gap(run_pytest):
    status, output = run_pytest()
    assert status == 1, output
    (line,) = (line for line in output.splitlines() if line.startswith("inconclusive:"))
    for detail in ("migrate", "status 3", "no such table", "cache", "no-such-program"):
        assert detail in line


def test_a_failed_service_can_be_accepted(run_pytest):
    status, output = run_pytest("--cutheal-accept=failed-service")
    assert status == 0, output


def test_a_service_that_fails_only_after_a_restart_is_a_crash(cluster_factory, tmp_path, redis_image):
    script = "[ ! -e /tmp/started ] || exit 3; : >/tmp/started"
    file = tmp_path / "compose.yaml"
    file.write_text(f"services: {{job: {{image: {redis_image}, entrypoint: [sh, -c, '{script}']}}}}")
    cluster = cluster_factory(nodes=Compose(file))

    def restart_and_wait():
        cluster["job"].restart()  # a known worker is ready as soon as it runs, so this may return
        cluster.wait_until(lambda: cluster["job"].condition, "done", within_s=60)

    with pytest.raises((ProcessDied, NodeDied), match="status 3"):
        restart_and_wait()
