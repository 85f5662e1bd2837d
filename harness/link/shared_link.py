"""The state of one link in the test process, from which it can be restored if the proxy dies."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from cutheal.harness.link.address import format_address
from cutheal.harness.link.proxy.commands import AddRule, Command, LinkRule, Listen
from cutheal.harness.network.forwarding.relay import SocketAddress

Execute = Callable[[Command], Any]


@dataclass(eq=False, kw_only=True)
class SharedLink:
    """A link that lasts for the whole session. Every `link(...)` call for the same server shares it.

    Args:
        id: identifies it in commands.
        server: the server's numeric address.
        name: distinguishes it from other links to the same server.
        execute: runs a command in the proxy.
        addresses: where it accepts connections.
        rules: the active rules, by their IDs.
    """

    id: int
    server: SocketAddress
    name: str | None
    execute: Execute
    addresses: list[SocketAddress] = field(default_factory=list)
    rules: dict[int, LinkRule] = field(default_factory=dict)

    @property
    def label(self) -> str:
        """The name of the server's row in reports."""
        server = format_address(self.server)
        return f"{server} ({self.name})" if self.name else server

    @property
    def port(self) -> int | None:
        """The TCP port on which it accepts connections, or None for a Unix socket."""
        address = self.addresses[0]
        return None if isinstance(address, str) else address[1]

    def listen(self, address: SocketAddress) -> None:
        """Accept connections on an address, unless it does so already. Raises OSError."""
        if address not in self.addresses:
            self.addresses.append(self.execute(Listen(self.id, self.server, address)))

    def restore(self, execute: Execute) -> None:
        """Create the link and its rules in a new proxy process."""
        for address in self.addresses:
            execute(Listen(self.id, self.server, address))
        for rule_id, rule in self.rules.items():
            execute(AddRule(self.id, rule_id, rule))
