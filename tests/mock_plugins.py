"""The pytest plugins of the HTTP mocks, which the sweep's tests need and other inner runs must not load."""

WITHOUT_MOCK_PLUGINS = "-p no:pytest_httpx -p no:requests_mock -p no:respx"
"""A value for `PYTEST_ADDOPTS`. These plugins import requests and rich, whatever cutheal does."""
