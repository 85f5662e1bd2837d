"""Thin wrappers around the interfaces of Linux."""
