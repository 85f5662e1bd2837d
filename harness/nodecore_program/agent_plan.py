"""The configuration that the test process passes to an agent's process.

An *agent* is a client of nodecore that registers service instances, sends heartbeats and receives pushes.
"""

import msgspec


class AgentPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration of one agent."""

    name: str
    ip: str
    port: int
    """The port of its first instance. The others have consecutive ports."""
    services: tuple[str, ...]
    """The grouped names of the services to register in."""
    servers: tuple[tuple[str, str], ...]
    """The name of each node, and the address of the agent's link to it."""
    beat_real_s: float
    timeout_real_s: float
    seed: int
    metadata: tuple[tuple[str, str], ...] = ()
    instances: int = 1
    subscribes: tuple[str, ...] = ()
    """The grouped names of the services to subscribe to."""
    push: tuple[tuple[str, str], ...] = ()
    """The name of each node, and the address on the datagram relay to which it must push."""

    def to_json(self) -> str:
        """Encode the plan as the only command-line argument of the agent's process."""
        return msgspec.json.encode(self).decode()
