"""Tests of the proxy-based network: cuts, their verification, and the HTTP clients that they rely on."""
