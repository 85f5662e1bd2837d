"""Tests of CPU slots, quotas and stalls."""
