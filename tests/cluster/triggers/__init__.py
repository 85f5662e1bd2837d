"""Faults that wait for a log line or a message, and cuts of single requests between nodes."""
