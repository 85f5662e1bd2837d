"""Tests of the resolver and the plan. They start no cluster."""
