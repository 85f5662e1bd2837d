"""The browser fixtures of the failure report also serve the report of a sweep."""

from tests.report.conftest import page, tab

__all__ = ["page", "tab"]
