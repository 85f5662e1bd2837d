"""Deterministic runs: a cluster runs in User Mode Linux, with virtual time and seeded randomness."""
