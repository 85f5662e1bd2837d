"""An oracle of the registry, which knows what the nodes may hold from what their clients were told.

A test stages a situation, and the oracle sends every kind of write into it:

    def test_a_node_catches_up_after_a_pause(cluster, oracle):
        s1, s2, s3 = cluster.nodes
        cases = oracle.prepare_side([s1, s2])
        s3.pause()
        wait_split(cluster, [s1, s2])
        oracle.play(cases)
        s3.resume()
        oracle.check()

Read the modules in this order:

- `contents`: what a node holds for one service.
- `operations`: each kind of request, with its effect and its correct response.
- `stories`: the short sequences of operations that every situation gets.
- `expectation`: the contents that one service may have, given the responses so far.
- `case`: one story, played on a service of its own through certain nodes.
- `registry_oracle`: the `oracle` fixture, which plays many cases and compares the nodes with them.
- `observers`: a watcher of the nodes' data and a subscriber to their pushes, which run in the background.
"""

from tests.integration.oracle.registry_oracle import RegistryOracle, oracle_cluster

__all__ = ["RegistryOracle", "oracle_cluster"]
