"""Reads the files that users supply, and writes those of cutheal without harming any other."""
