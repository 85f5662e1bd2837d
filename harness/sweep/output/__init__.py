"""Renders the result of a sweep for people and for CI, and keeps the file of accepted findings."""
