"""Tests of ports and sockets."""
