"""Shares this machine's CPUs between clusters, and measures how long it stalls."""
