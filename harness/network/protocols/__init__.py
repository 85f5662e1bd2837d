"""Streaming parsers that split a connection's bytes into commands and replies, and classify the commands.

The parsers do no I/O. Each keeps only the first bytes of a message, so a large payload costs no memory.
"""
