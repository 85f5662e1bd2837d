"""Tests of the protocol parsers that need no server."""
