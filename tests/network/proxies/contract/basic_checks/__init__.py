"""Checks of the API and of plain forwarding, which hold without any fault."""
