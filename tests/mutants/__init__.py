"""Mutation testing with the operators of Cosmic Ray. Run `python -m tests.mutants --help`."""
