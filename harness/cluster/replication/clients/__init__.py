"""Sends writes, deletes and reads to the store. Nothing here judges their results, or injects a fault."""
