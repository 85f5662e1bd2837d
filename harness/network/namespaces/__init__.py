"""Namespace mode: every node runs on a *host*, a network namespace whose only interface is a TUN device.

Two helper processes serve each cluster:

- The virtual switch (`switch.py`) forwards packets between the TUN devices, and injects the faults.
- The port forwarder (`port_forwarder.py`) owns the namespaces, and connects the test to the nodes' ports.

In the test's process, `hosts.py` starts both of them, and `network.py` turns cuts into rules for the switch.
"""
