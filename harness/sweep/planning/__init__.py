"""Runs each test once, and decides which call sites are tried with which tests, and in which order."""
