"""A model of the registry, which knows what the nodes may hold from what their clients were told.

A test stages a situation, and the model sends every kind of write into it:

    def test_a_node_catches_up_after_a_pause(cluster, model):
        s1, s2, s3 = cluster.nodes
        cases = model.prepare_side([s1, s2])
        s3.pause()
        wait_split(cluster, [s1, s2])
        model.play(cases)
        s3.resume()
        model.check()

Read the modules in this order:

- `contents`: what a node holds for one service.
- `operations`: each kind of request, with its effect and its correct response.
- `stories`: the short sequences of operations that every situation gets.
- `expectation`: the contents that one service may have, given the responses so far.
- `case`: one story, played on a service of its own through certain nodes.
- `registry_model`: the `model` fixture, which plays many cases and compares the nodes with them.
- `observers`: a watcher of the nodes' data and a subscriber to their pushes, which run in the background.
"""

from tests.integration.model.registry_model import RegistryModel, model_cluster

__all__ = ["RegistryModel", "model_cluster"]
