"""Calls the two functions that a test gives to a drill: the operation, and `done`."""
