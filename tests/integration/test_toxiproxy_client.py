"""A partition and its heal that toxiproxy-python makes alone, without any of cutheal's faults."""

from cutheal import Cluster, Instance

WEB = Instance("10.0.0.1", 8080, unhealthy_after_s=600, remove_after_s=600)


def test_nodes_diverge_while_their_proxies_are_disabled_and_converge_afterwards(cluster: Cluster) -> None:
    s1, _, s3 = cluster.nodes
    service = cluster.service_owned_by(s1)
    links_of_s3 = {*s3.plan.links.values(), *(node.plan.links["s3"] for node in cluster.nodes[:2])}
    proxies = [proxy for proxy in cluster.toxiproxy.proxies().values() if proxy.listen in links_of_s3]
    assert len(proxies) == 4

    def listed() -> list[list[Instance]]:
        return [node.api.instances(service) for node in cluster.nodes]

    for proxy in proxies:
        proxy.disable()
    s1.api.register(service, WEB)
    cluster.wait_until(lambda: s3.view().sees, (s3.address,), within_s=120)
    cluster.wait_until(listed, [[WEB], [WEB], []], within_s=60)

    for proxy in proxies:
        proxy.enable()
    cluster.wait_converged(within_s=120)
    assert listed() == [[WEB], [WEB], [WEB]]
