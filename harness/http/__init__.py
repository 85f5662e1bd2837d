"""The HTTP client with which cutheal and tests reach a node directly."""
