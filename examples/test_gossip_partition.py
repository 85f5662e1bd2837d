"""Flask nodes that learn each other's addresses by gossip find each other again after a partition.

Copy this file as it is. It needs `pip install flask`. Each node announces `node.client_address`, at which
cutheal finds out who is calling. Passing on `node.links` or `node.address` would lead around the partition.
"""

import os
import threading

import pytest
import requests

from cutheal import ConditionNotMet, ExternalProgram, Wsgi

flask = pytest.importorskip("flask", reason="no flask (pip install flask)")


def make_app(node):
    members = {node.name: node.client_address, "s1": node.doors["s1"][""]}  # All join through s1.
    tags, banned = {}, set()
    app = flask.Flask(__name__)
    app.get("/members", endpoint="members")(lambda: list(members.values()))
    app.get("/tags", endpoint="tags")(tags.copy)

    @app.put("/tags/<tag>")
    def add_tag(tag):
        tags[tag] = True
        return "ok"

    @app.post("/gossip")
    def receive():
        members.update(flask.request.json["members"])
        tags.update(flask.request.json["tags"])
        return "ok"

    def gossip():
        while True:
            for peer in set(members) - {node.name} - banned:
                message = {"members": members.copy(), "tags": tags.copy()}
                try:
                    requests.post(f"http://{members[peer]}/gossip", json=message, timeout=0.5)
                except requests.RequestException:
                    print(f"could not send {list(message['tags'])} to {peer}")
                    if message["tags"] and os.environ.get("SILENT_PEERS") == "ban":
                        banned.add(peer)
            threading.Event().wait(0.1)  # The application's interval between rounds.

    threading.Thread(target=gossip, daemon=True).start()
    return app


# With members=, a test begins only when every node knows all others.
TAGS = ExternalProgram(Wsgi(make_app), data="/tags", members="/members", boot_real_s=60)


def tag_an_isolated_node(cluster):
    s1, s2, s3 = cluster.nodes
    with cluster.isolate(s3):
        s3.api.put("/tags/urgent")
        for peer in (s1, s2):
            s3.log.wait_for(f"urgent.* to {peer.name}")
            assert peer.api.get("/tags").json() == {}


@pytest.mark.cluster(program=TAGS, nodes=3)
def test_a_tag_spreads_after_the_heal(cluster):
    tag_an_isolated_node(cluster)
    cluster.wait_converged(within_s=10)
    assert cluster["s2"].api.get("/tags").json() == {"urgent": True}


def test_a_node_that_bans_silent_peers_stays_apart(cluster_factory, monkeypatch):
    monkeypatch.setenv("SILENT_PEERS", "ban")
    cluster = cluster_factory(program=TAGS, nodes=3)
    tag_an_isolated_node(cluster)
    with pytest.raises(ConditionNotMet, match="urgent"):
        cluster.wait_converged(within_s=1)
