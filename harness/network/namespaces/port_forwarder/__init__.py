"""The port forwarder: a process that owns the namespaces, and connects the test to the nodes' ports.

Start with `port_forwarder.py`.
"""
