"""Tests of time dilation and clock skew."""
