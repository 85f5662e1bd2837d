"""Tests of how a cluster finds its leaders."""
