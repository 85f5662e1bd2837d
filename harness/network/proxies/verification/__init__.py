"""Verification of cuts and heals: probes are sent through the links, and compared with what is expected."""
