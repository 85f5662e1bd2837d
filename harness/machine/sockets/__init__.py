"""Reserves ports, and finds out which process has which of this machine's sockets."""
