"""Waits for conditions of a cluster, each with a name and a deadline."""
