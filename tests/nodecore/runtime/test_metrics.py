"""The Prometheus metrics at `/metrics`."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.nodecore.runtime.application import A1, INSTANCE, WsgiClient, WsgiResponse, wsgi_client

PATH = "/metrics"


def samples(response: WsgiResponse) -> dict[tuple[str, tuple[str, ...]], float]:
    """Parse the response into values keyed by sample name and label values, sorted by label name."""
    return {
        (sample.name, tuple(text for _, text in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(response.text)
        for sample in family.samples
    }


@pytest.mark.endpoint("GET /metrics")
@pytest.mark.needs_linux
def test_metrics_count_requests_and_measure_the_store(client: WsgiClient) -> None:
    """Rejected requests count under their route, and an unknown path has empty route labels."""
    client("POST", INSTANCE, A1)
    client("POST", f"{INSTANCE}/", A1 | {"ip": "10.0.0.2"})
    client("POST", INSTANCE)
    client("GET", "/nowhere")
    response = client("GET", PATH)
    found = samples(response)
    assert (response.status, response.headers["Content-Type"].partition(";")[0]) == (200, "text/plain")
    assert found["nodecore_requests_total", ("POST", INSTANCE, "200")] == 2
    assert found["nodecore_requests_total", ("POST", INSTANCE, "400")] == 1
    assert found["nodecore_requests_total", ("", "", "404")] == 1
    assert found["nodecore_request_body_bytes_total", ("sent", "POST", INSTANCE)] > 4
    assert found["nodecore_records", ()] == 1
    assert found["nodecore_instances_owned", ()] == found["nodecore_instances", ()] == 2
    assert found["nodecore_members", ("UP",)] == 1
    assert found["nodecore_members", ("DOWN",)] == 0
    assert found["nodecore_pending", ()] == 0
    assert found["nodecore_verify_bytes_total", ("sent",)] == 0
    assert found["nodecore_stalls_total", ()] == 0
    assert found["nodecore_core_cpu_seconds_total", ("ClientRequest",)] > 0
    assert found["process_cpu_seconds_total", ()] > 0


def test_nodes_in_one_process_have_separate_metrics(client: WsgiClient) -> None:
    client("POST", INSTANCE, A1)
    with wsgi_client() as other:
        assert ("nodecore_requests_total", ("POST", INSTANCE, "200")) not in samples(other("GET", PATH))
    assert samples(client("GET", PATH))["nodecore_requests_total", ("POST", INSTANCE, "200")] == 1
