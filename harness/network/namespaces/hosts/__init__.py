"""The hosts of a cluster, as the test's process sees them: their addresses, files and holder containers.

Start with `hosts.py`, which also starts the switch and the port forwarder.
"""
