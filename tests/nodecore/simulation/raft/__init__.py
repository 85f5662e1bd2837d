"""Deterministic simulation of Raft: the real algorithm and storage code on a simulated network and disk."""
