"""nodecore: a service registry node with the API and the consistency layer (Distro and Raft) of Nacos 1.x.

Run a node with `python -m cutheal.nodecore`. The `core` package is the node's logic as a sans-I/O state
machine, and the packages around it do the I/O.

R1 to R28 in docstrings and tests refer to the requirements in docs/nodecore/protocol.md.
"""
