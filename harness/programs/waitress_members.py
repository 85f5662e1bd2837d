"""Checks that the installed waitress has the undocumented members that `Wsgi` and nodecore rely on."""

from functools import cache
from pkgutil import resolve_name

from cutheal.harness.programs.protocol import ProgramError

NEWEST_TESTED = "3.1.1"

_MEMBERS = {
    "waitress.channel:HTTPChannel": (
        "connected",
        "last_activity",
        "requests",
        "service",
        "task_class",
        "total_outbufs_len",
        "write_soon",
    ),
    "waitress.parser:HTTPRequestParser": ("body_rcv", "error", "get_body_stream", "path"),
    "waitress.server:TcpWSGIServer": (
        "active_channels",
        "add_task",
        "channel_class",
        "maintenance",
        "next_channel_cleanup",
        "pull_trigger",
        "trigger",
    ),
    "waitress.task:ThreadedTaskDispatcher": (
        "add_task",
        "active_count",
        "queue",
        "set_thread_count",
        "shutdown",
        "threads",
    ),
    "waitress.task:WSGITask": (
        "build_response_header",
        "close_on_finish",
        "content_bytes_written",
        "content_length",
        "has_body",
        "request",
        "service",
        "wrote_header",
    ),
    "waitress.trigger:trigger": ("pull_trigger", "trigger"),
    "waitress.wasyncore": ("dispatcher", "loop", "read", "write"),
}


@cache
def require_waitress_members() -> None:
    """Raise ProgramError if one is missing. A node would otherwise fail obscurely, or only at its end."""
    for owner, members in _MEMBERS.items():
        present = _names_of(owner)
        if missing := [member for member in members if member not in present]:
            raise ProgramError(
                f"the installed waitress has no {owner.replace(':', '.')}.{missing[0]}, which cutheal needs; "
                f"run `pip install waitress=={NEWEST_TESTED}`, or upgrade cutheal"
            )


def _names_of(owner: str) -> set[str]:
    """Return the members of a module or a class, with the attributes that its instances are given."""
    try:
        found = resolve_name(owner)
    except ImportError, AttributeError:
        return set()
    bases = getattr(found, "__mro__", ())
    setters = [vars(base).get(method) for base in bases for method in ("__init__", "parse_header")]
    codes = filter(None, (getattr(setter, "__code__", None) for setter in setters))
    return {*dir(found), *(name for code in codes for name in code.co_names)}
