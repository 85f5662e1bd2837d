"""Faults that start at an event, such as a log line or a message, instead of at a time."""
