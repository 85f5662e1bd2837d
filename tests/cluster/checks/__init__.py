"""Tests of `cluster.check`: its workload and its final read."""
