"""Waits for named conditions, and converts their deadlines to wall-clock time."""
