"""Tests of `cluster.check_replication`."""
