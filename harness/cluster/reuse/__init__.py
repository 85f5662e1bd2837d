"""Hands a cluster on to the next test or the next schedule of a search."""
