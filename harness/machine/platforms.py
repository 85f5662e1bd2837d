"""Says which features this operating system can run.

The core runs on Linux and macOS, the optional parts need Linux, and nothing runs on Windows. This module
loads on all three.
"""

import sys

_REMEDY = "see docs/install.md#macs-and-windows"


def why_unsupported() -> str | None:
    """Return why no part of cutheal runs on this operating system, or None if the core does."""
    if _name() != "Windows":
        return None
    return f"cutheal does not run on Windows; use WSL or the dev container ({_REMEDY})"


def why_linux_is_needed(feature: str) -> str | None:
    """Return the line that refuses a feature of Linux, such as "disk=True", or None on Linux."""
    if _name() == "Linux":
        return None
    return f"{feature} needs Linux, and this is {_name()}; use the dev container ({_REMEDY})"


def why_linux_on_x86_is_needed(feature: str) -> str | None:
    """Like `why_linux_is_needed`, for a feature that works only on x86-64."""
    if problem := why_linux_is_needed(feature):
        return problem
    import platform  # noqa: PLC0415 - every pytest run loads this module

    machine = platform.machine()
    return None if machine == "x86_64" else f"{feature} needs Linux on x86-64, but this is Linux on {machine}"


def _name() -> str:
    return {"linux": "Linux", "darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
