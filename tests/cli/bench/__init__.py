"""Tests of `cutheal bench` at the smallest sizes. No test asserts how fast anything is."""
