"""Measures which lines of cutheal the tests run, in every process that they start.

coverage.py saves its data when a process exits, and most of our processes are killed, forked, or run as
another user. So `recorder` writes each line to a shared file as soon as it first runs, and coverage.py only
analyzes the source and writes the report.
"""
