"""Proxies for advertised addresses, and detection of connections that bypass a cut.

Systems that gossip their members' addresses need one address per node. The node advertises the address of a
proxy, which identifies each client and routes it through that client's own link. One process per cluster
runs these proxies and the bypass detector.
"""
