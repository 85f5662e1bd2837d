"""Starts the pytest processes that run the project's tests, and talks to them."""
