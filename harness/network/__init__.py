"""The networks between the nodes of a cluster, and the parts from which proxies are built."""
