"""The resolved description of a cluster: frozen data, which the rest of the harness reads.

- A `ClusterPlan` has the cluster's settings, a `NodeSpec` for each node, and its groups.
- A `NodeSpec` has all that cutheal knows about one node's program.
- A `Group` has the nodes that belong together. A `Part` is the group of a `DistributedSystem`.

`resolver/` builds a plan from the arguments of a mark. What a test has not declared is guessed here, in
`replicas.py` and `elections.py`. Addresses are chosen only at the start, and are in each node's `NodePlan`.
"""
