"""Concurrent clients that run operations against a system and record them in a history."""

from cutheal._compat.fallback import attributes_of_former_module

__getattr__ = attributes_of_former_module(__name__)
