"""`Clients.replicated`, which a subclass that was written before 0.14 inherits without knowing it."""

from typing import Any


def has_overridden_store(clients: Any, *, functions_need_its_connection: bool) -> bool:
    """Return whether a subclass of a ready-made system has replaced what a check used before 0.14.

    Such a subclass ends its `clients()` with `replace(super().clients(), ...)`. Its store for "eventual", and
    the connection that it prepares for that store or for the test's functions, take precedence over those
    that it inherits.
    """
    stated = clients.replicated
    if not _is_ours(stated.functions["read"]):
        return False
    had_functions = functions_need_its_connection or "eventual" in clients.store
    if had_functions and _is_ours(stated.connect) and not _is_ours(clients.connect):
        return True
    return bool(clients.store.get("eventual", stated.functions) != stated.functions)


def _is_ours(function: object) -> bool:
    return str(getattr(getattr(function, "func", function), "__module__", "")).startswith("cutheal.")
