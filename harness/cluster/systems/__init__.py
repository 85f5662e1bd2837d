"""Whole systems in a running cluster: forming them, their addresses, and failovers."""
