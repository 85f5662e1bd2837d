"""The waits of a cluster, on scripted nodes and in virtual time."""
