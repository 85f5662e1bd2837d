"""Where the Linux source for deterministic runs comes from: Debian 12's package, or else kernel.org."""

import platform

from cutheal.harness.machine.deterministic.kernel import INSTALL_COMMAND

DEBIAN_PACKAGE = "linux-source-6.1"
"""The package with the version of Linux that the patches apply to. Only Debian 12 has it."""

KERNEL_ORG_URL = "https://cdn.kernel.org/pub/linux/kernel/v6.x/linux-6.1.192.tar.xz"
KERNEL_ORG_SHA256 = "1e88e317e20dbc79a2cb9e3d9667e908b262d12e76eb66eed894c5460eb87fca"


def is_debian_12() -> bool:
    """Return whether this machine runs Debian 12. Its derivatives may not have the package."""
    try:
        release = platform.freedesktop_os_release()
    except OSError:
        return False
    return (release.get("ID"), release.get("VERSION_ID")) == ("debian", "12")


def install_command_for(source: str) -> str:
    """Return the command that builds from a copy of kernel.org's archive, given its path or URL."""
    return f"{INSTALL_COMMAND} --from {source} --sha256 {KERNEL_ORG_SHA256}"
