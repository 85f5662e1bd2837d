"""The store that is checked, and what its nodes show without a request: contents, files and roles."""
