"""Unit tests of the embedded backend. The tests in `contract` check that it behaves like Toxiproxy."""
