"""Tests of failure reports: the headline, the terminal summary and the HTML page."""
