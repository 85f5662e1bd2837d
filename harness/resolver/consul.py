"""Recognizes a Consul agent that has to find its own address, for which `eth0` is set up differently.

Consul counts the address in 127.0.0.0/8 on `eth0` as a second private one, and refuses to start. Moving that
address to `lo` satisfies it. Other programs must not get this layout: Linux picks the interface for multicast
by the address that a socket names, so their multicast would never leave the host.
"""

import re

from cutheal.harness.programs.files import as_file
from cutheal.harness.programs.forms import Command, is_container

_AGENT_COMMAND = re.compile(r"(?:^|[\s/;&])consul\s+agent\b")
_IMAGE = re.compile(r"(?:^|/)consul(?:[:@][^/]*)?$")
_EXPLICIT_ADDRESS = re.compile(
    r"""(?:\s--?(?:bind|advertise)|\b(?:bind|advertise)_addr|\bCONSUL_BIND_(?:ADDRESS|INTERFACE))
        ["'\s:=]++(?!0\.0\.0\.0)""",
    re.VERBOSE,
)


def is_consul_without_address(runs: object, node: str) -> bool:
    """Return whether a node runs a Consul agent, and names no address for it to bind or advertise."""
    if not isinstance(runs, Command) and not is_container(runs):
        return False
    argv = runs.argv_of.get(node, runs.argv) if isinstance(runs, Command) else runs.argv
    command_line = " ".join(map(str, argv or ()))
    has_consul_image = is_container(runs) and _IMAGE.search(runs.image)
    if not has_consul_image and not _AGENT_COMMAND.search(command_line):
        return False
    variables = [f"{name}={value}" for name, value in runs.env.items()]
    settings = [f" {command_line}", *variables, *(as_file(file).text for file in runs.files.values())]
    return not any(map(_EXPLICIT_ADDRESS.search, settings))
