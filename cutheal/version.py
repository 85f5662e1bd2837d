"""The version of cutheal, which the build reads from this file."""

__version__ = "0.16.0"
