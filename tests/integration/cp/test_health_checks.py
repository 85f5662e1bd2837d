"""The owner of a service checks its persistent instances, and every node shows the result (R19)."""

import json
from dataclasses import replace
from functools import partial

import pytest

from cutheal import Cluster, Instance
from tests.integration.local_server import listening, serving
from tests.integration.registrations import register, retry, wait_listed, wait_split
from tests.integration.timing import NEVER_S, SETTLE_S, STEADY_RING

pytestmark = [pytest.mark.requirement("R19"), pytest.mark.cluster(cp=True, config=STEADY_RING)]


def unhealthy(instance: Instance) -> Instance:
    return replace(instance, healthy=False)


def set_checker(cluster: Cluster, service: str, **checker: object) -> None:
    query = {"serviceName": service, "clusterName": "DEFAULT", "healthChecker": json.dumps(checker)}
    retry(cluster, lambda: cluster["s2"].api.put("/nacos/v1/ns/cluster", **query))


def test_the_successor_of_an_owner_continues_its_checks(cluster: Cluster) -> None:
    owner, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(owner)
    with listening() as (first, first_listener), listening() as (second, second_listener):
        register(cluster, s2, service, first, ephemeral=False)
        register(cluster, s3, service, second, ephemeral=False)
        wait_listed(cluster, service, [first, second])
        first_listener.close()
        wait_listed(cluster, service, [unhealthy(first), second])
        owner.kill()
        second_listener.close()
        wait_listed(cluster, service, [unhealthy(first), unhealthy(second)], [s2, s3])


@pytest.mark.cluster(config=STEADY_RING | {"timings.health_period_s": NEVER_S, "timings.sync_timeout_s": 100})
def test_an_http_check_follows_the_status_of_its_page(cluster: Cluster) -> None:
    """The periodic resend is switched off, so the owner has to send each change by itself."""
    statuses = {("/health", "secret"): 200}
    with serving(lambda request: (statuses.get((request.path, request.headers["Token"]), 404), "")) as port:
        web = Instance("127.0.0.1", port)
        register(cluster, cluster["s1"], "web", web, ephemeral=False)
        set_checker(
            cluster, "web", type="HTTP", path="/health", headers="Token:secret", expectedResponseCode=202
        )
        for status, expected in [(200, unhealthy(web)), (202, web), (503, unhealthy(web))]:
            statuses["/health", "secret"] = status
            wait_listed(cluster, "web", [expected])


def test_each_side_has_its_own_verdict_and_the_owners_prevails(cluster: Cluster) -> None:
    """The owner's verdict never changes, so only its periodic resend can correct s3."""
    s1, s2, s3 = cluster.nodes
    service = cluster.service_owned_by(s1)
    with listening() as (instance, _):
        database = cluster.probe_links(f"{instance.ip}:{instance.port}")
        register(cluster, s1, service, instance, ephemeral=False)
        wait_listed(cluster, service, [instance])
        with cluster.cut(s3, database):
            with cluster.partition([s1, s2], [s3]):
                wait_split(cluster, [s1, s2], [s3])
                wait_listed(cluster, service, [unhealthy(instance)], [s3])
                wait_listed(cluster, service, [instance], [s1, s2])
            wait_listed(cluster, service, [instance])


def test_health_that_an_operator_has_set_survives_a_registration_and_a_restart(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    with listening() as (instance, _):
        register(cluster, s1, "db", instance, ephemeral=False)
        set_checker(cluster, "db", type="NONE")
        query = {"serviceName": "db", "ip": instance.ip, "port": instance.port, "healthy": "false"}
        retry(cluster, lambda: s2.api.put("/nacos/v1/ns/health/instance", **query))
        register(cluster, s1, "db", instance, ephemeral=False)
        s3.restart()
        cluster.run_for(SETTLE_S)
        wait_listed(cluster, "db", [unhealthy(instance)])


def test_the_state_shows_a_checker_without_any_trace_of_its_password(cluster: Cluster) -> None:
    s2 = cluster["s2"]
    register(cluster, s2, "db", Instance("127.0.0.1", s2.port), ephemeral=False)
    records = []
    for password in ("first", "second"):
        checker = f'{{"type": "MYSQL", "user": "prober", "pwd": "{password}"}}'
        query = {"serviceName": "db", "clusterName": "unused", "healthChecker": checker}
        retry(cluster, partial(s2.api.put, "/nacos/v1/ns/cluster", **query))
        cluster.wait_converged(within_s=60)
        records.append(s2.api.state()["raft"]["services"])
    assert "prober" in str(records[0])
    assert records[0] == records[1]
