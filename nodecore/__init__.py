"""nodecore: a service registry node with the API and the consistency layer (Distro and Raft) of Nacos 1.x.

Run a node with `python -m cutheal.nodecore`. The `core` package is the node's logic as a sans-I/O state
machine, and the packages around it do the I/O.

R1 to R28 in docstrings and tests refer to the requirements in docs/nodecore/protocol.md.
"""

from cutheal.version import __version__ as __version__  # Earlier releases had it only here.

if __name__ == "nodecore":  # Earlier releases had this package at the top level.
    from cutheal._compat.imports import alias_package

    alias_package(__name__)
