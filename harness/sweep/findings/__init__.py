"""Turns confirmed suspects into findings and notes, and groups them by the decision that each calls for."""
