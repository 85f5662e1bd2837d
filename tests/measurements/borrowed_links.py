"""Measures how often a partition of nodes that gossip their links raises `FaultNotApplied`.

    pytest tests/measurements/borrowed_links.py -q -s

Each node gossips ten times a second. Each run has a new cluster of three nodes, and isolates one.
"""

import shutil
from dataclasses import replace

import pytest

from cutheal import Command, ExternalProgram, FaultNotApplied, Wsgi
from examples import test_gossip_partition as recipe

RUNS = 20

GOSSIP_JS = """
const http = require("http");
const [host, port, peers, agent] = process.argv.slice(2);
const members = new Set(peers.split(","));
const pool = new http.Agent({ keepAlive: agent === "keep-alive" });
const options = { method: "POST", timeout: 500, agent: pool };
http.createServer((request, response) => {
  let body = "";
  request.on("data", (chunk) => (body += chunk)).on("end", () => {
    for (const member of JSON.parse(body || "[]")) members.add(member);
    response.end(JSON.stringify([...members]));
  });
}).listen(Number(port), host);
setInterval(() => {
  for (const member of members) {
    const request = http.request(`http://${member}/`, options, (response) => response.resume());
    request.on("timeout", () => request.destroy()).on("error", () => {}).end(JSON.stringify([...members]));
  }
}, 100);
"""


def make_borrowing_app(node):
    """The recipe, in which s1 passes on its own links to the others."""
    app, request = recipe.make_app(node), recipe.flask.request

    @app.before_request
    def prefer_links():
        if node.name == "s1" and request.is_json:
            request.json["members"].update(node.links)

    return app


def detections(cluster_factory, program, has_gossiped, cut_real_s):
    count = 0
    for _ in range(RUNS):
        cluster = cluster_factory(program=program, nodes=3)
        cluster.wait_until(lambda: all(map(has_gossiped, cluster.nodes)), True, within_s=60)  # noqa: B023
        try:
            with cluster.isolate("s3"):
                cluster.run_for(cut_real_s)
        except FaultNotApplied:
            count += 1
        cluster.close()
    return f"{count} of {RUNS} cuts of {cut_real_s} s"


def test_the_gossip_recipe(cluster_factory):
    """A node may wait for 0.5 s on a link that is cut, before it turns to the borrowed one."""

    def has_gossiped(node):
        advertised = {node.plan.doors[name][""] for name in ("s2", "s3")}
        members = node.api.document("/members")
        return len(members) == 3 and advertised.isdisjoint(members)

    program = replace(recipe.TAGS, runs=Wsgi(make_borrowing_app), members=None)
    print("\nthe recipe:", detections(cluster_factory, program, has_gossiped, 1.5))


@pytest.mark.skipif(not shutil.which("node"), reason="no node (apt install nodejs)")
@pytest.mark.parametrize("cut_real_s", [0.5, 2])
@pytest.mark.parametrize("agent", ["keep-alive", "close"])
def test_node_js(cluster_factory, agent, cut_real_s):
    argv = ["node", "gossip.js", "{host}", "{port}", "{peers}", agent]
    program = ExternalProgram(Command(argv, files={"gossip.js": GOSSIP_JS}))
    rate = detections(cluster_factory, program, lambda node: len(node.api.document("/")) == 6, cut_real_s)
    print(f"\nNode.js, {agent}: {rate}")
