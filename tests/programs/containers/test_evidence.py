"""When a service counts as ready: first in a real cluster of unusual services, then rule by rule."""

import pytest
import redis

from cutheal import Compose, Unsupported
from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.programs.container_status import (
    LONG_IDLE_REAL_S,
    SHORT_IDLE_REAL_S,
    CheckResult,
    ContainerStage,
    Expectations,
    Observations,
    evaluate,
)

pytestmark = pytest.mark.takes_long

SOME_FAIL = pytest.mark.cutheal_accept("failed-service", reason="the fixture `unusual` has such services")

UNUSUAL = """
services:
  controller: {{image: {image}, command: --port 6380}}
  beside: {{image: {image}, command: --port 6381, expose: [6381], network_mode: "service:controller"}}
  unchecked: {{image: {image}, healthcheck: {{test: "false", interval: 30s}}}}
  first: {{image: {image}, command: [sh, -c, "timeout {late_s:g} cat /dev/zero >/dev/null; {serve}"]}}
  second: {{image: {image}, command: [sh, -c, "sleep {late_s:g}; {serve}"]}}
  worker:
    image: {image}
    environment: {{ASK: redis-cli -h controller -p 6380}}
    entrypoint: [sh, -c, "until $$ASK ping; do :; done; exec $$ASK subscribe orders"]
  helper: {{image: {image}, entrypoint: [sh, -c, "echo there already; exit 3"]}}
"""
LATE_S = SHORT_IDLE_REAL_S + 2
SERVE = "redis-server --protected-mode no"


@pytest.fixture(scope="module")
def unusual(cluster_factory_module, tmp_path_factory, redis_image, compose_tool):
    """Return the cluster, and the notes that were printed during its startup, by node name."""
    file = tmp_path_factory.mktemp("unusual") / "compose.yaml"
    file.write_text(UNUSUAL.format(image=redis_image, late_s=LATE_S, serve=SERVE))
    notes = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ClusterFactory, "_on_progress", lambda _, note: notes.append(note))
        cluster = cluster_factory_module(nodes=Compose(file))
    return cluster, {note.partition(":")[0]: note for note in notes}


@SOME_FAIL
def test_servers_that_compute_or_sleep_before_listening_are_awaited(unusual):
    cluster, _ = unusual
    for name in ("first", "second"):
        assert redis.Redis(port=cluster[name].port_of(6379)).ping()


@SOME_FAIL
def test_a_server_on_an_undeclared_port_is_reached_there(unusual):
    cluster, notes = unusual
    controller = cluster["controller"]
    assert redis.Redis(controller.host, controller.port).ping()
    assert controller.address.endswith(":6380")
    assert "6380" in notes["controller"]


@SOME_FAIL
def test_a_service_in_the_namespace_of_another_cannot_be_cut_off_alone(unusual):
    cluster, _ = unusual
    result = cluster.host("beside").run(["redis-cli", "-h", "localhost", "-p", "6380", "ping"])
    assert result.stdout == "PONG\n"
    assert redis.Redis(cluster["beside"].host, cluster["beside"].port).ping()
    with pytest.raises(Unsupported, match="controller"):
        cluster.cut("beside", "first")


@SOME_FAIL
def test_the_failure_of_a_service_that_nothing_depends_on_is_a_note(unusual):
    cluster, notes = unusual
    assert {"unchecked", "helper"} < set(notes)
    assert "there already" in notes["helper"]
    cluster.check_alive()
    assert cluster["helper"].condition == "done"


@SOME_FAIL
def test_a_worker_gets_no_note_and_can_be_restarted(unusual):
    cluster, notes = unusual
    assert "worker" not in notes
    cluster["worker"].restart()
    assert cluster["worker"].is_running
    cluster["worker"].kill()


DATABASE = {"port": 5432, "is_server": True}
PASSED = {"check": CheckResult.PASSED}
OPEN = {"ports": {5432: "0.0.0.0"}}
STARTED, HEALTHY, UNHEALTHY = (
    ContainerStage.STARTED,
    ContainerStage.HEALTHY,
    ContainerStage.UNHEALTHY_REQUIRED,
)

REQUIRED_SERVICES = {
    "temporary server on a Unix socket": (DATABASE, PASSED, STARTED),
    "temporary server on localhost": (DATABASE, PASSED | {"ports": {5432: "127.0.0.1"}}, STARTED),
    "listens on all addresses": (DATABASE, PASSED | OPEN, HEALTHY),
    "listens on its own address": (DATABASE, PASSED | {"ports": {5432: "127.77.3.2"}}, HEALTHY),
    "check fails, briefly idle": (DATABASE, OPEN | {"idle_real_s": SHORT_IDLE_REAL_S}, STARTED),
    "check fails, long idle": (DATABASE, OPEN | {"idle_real_s": LONG_IDLE_REAL_S}, UNHEALTHY),
    "check cannot run": (DATABASE, OPEN | {"check": CheckResult.MISSING_EXECUTABLE}, UNHEALTHY),
    "pauses for 59 s": (DATABASE, {"idle_real_s": LONG_IDLE_REAL_S - 1}, STARTED),
    "no port, check passes": ({}, PASSED, HEALTHY),
    "busy worker, check fails": ({}, {"no_progress_real_s": LONG_IDLE_REAL_S}, STARTED),
}


@pytest.mark.parametrize(("expected", "observed", "stage"), REQUIRED_SERVICES.values(), ids=REQUIRED_SERVICES)
def test_a_required_service_needs_its_port_and_then_its_health_check(expected, observed, stage):
    expectations = Expectations(health_check=("pg_isready",), **expected)
    assert evaluate(expectations, Observations(**observed)).stage is stage


NEVER_IDLE = {"no_progress_real_s": LONG_IDLE_REAL_S, "starts": 2}

OPTIONAL_SERVICES = {
    "never opens its port": (DATABASE, {"idle_real_s": LONG_IDLE_REAL_S}, True),
    "worker in a crash loop": ({}, NEVER_IDLE | {"since_crash_real_s": 1.0}, True),
    "worker that crashed once, long ago": ({}, NEVER_IDLE | {"since_crash_real_s": 50.0}, False),
    "listens on another port": (
        DATABASE,
        {"ports": {5433: "0.0.0.0"}, "idle_real_s": SHORT_IDLE_REAL_S},
        False,
    ),
}


@pytest.mark.parametrize(
    ("expected", "observed", "failed"), OPTIONAL_SERVICES.values(), ids=OPTIONAL_SERVICES
)
def test_an_optional_service_is_marked_as_failed_only_if_it_does_not_work(expected, observed, failed):
    report = evaluate(Expectations(is_required=False, **expected), Observations(**observed))
    assert (report.stage, report.has_failed) == (HEALTHY, failed)
