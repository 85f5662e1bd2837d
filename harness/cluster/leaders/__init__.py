"""Finds out which nodes lead, and resolves the roles that faults name."""
