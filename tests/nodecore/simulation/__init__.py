"""Deterministic simulations of nodecore's two protocols, Distro (AP) and Raft (CP), under random faults."""
