"""The current values of a node's switches, which are the settings that operators change at run time."""

from msgspec.structs import replace

from cutheal.nodecore import config
from cutheal.nodecore.core.model import commands, operations, records


class SwitchState:
    """Holds the node's `SwitchDomain` in `current`.

    With CP, the cluster-wide changes are applied on top of this node's own defaults.
    """

    def __init__(self, timings: config.Timings) -> None:
        """Start with the defaults. The intervals for clients follow the node's scaled timings."""
        self.defaults = self.current = records.SwitchDomain(
            client_beat_interval_ms=_to_ms(timings.beat_s),
            default_cache_ms=_to_ms(timings.list_cache_s),
            default_push_cache_ms=_to_ms(timings.push_cache_s),
            service_status_period_ms=_to_ms(timings.health_period_s),
        )
        self.cluster_wide: dict[str, object] = {}
        """The switches that CP has replicated, by name. Local changes are not among them."""

    @property
    def push_cache_s(self) -> float:
        """How long a subscriber may cache a list, in wall-clock seconds."""
        return self.current.default_push_cache_ms / 1000

    @property
    def health_period_s(self) -> float:
        """The interval at which the health of persistent instances is resent, in wall-clock seconds."""
        return self.current.service_status_period_ms / 1000

    def apply_cluster_wide(self, changed: commands.ChangedSwitches) -> None:
        """Apply the switches that CP has replicated. This discards any local changes."""
        values = {name: getattr(changed.switches, name) for name in changed.names}
        self.current = replace(self.defaults, **values)
        self.cluster_wide = {name: getattr(self.current, name) for name in changed.names}

    def change_locally(self, operation: operations.ChangeSwitches) -> None:
        """Change switches on this node only."""
        self.current = replace(self.current, **dict(operation.changes))

    def checks_health_of(self, service: str) -> bool:
        """Return whether heartbeat timeouts and health checks apply to a service."""
        return self.current.health_check_enabled or service in self.current.health_check_white_list


def _to_ms(seconds: float) -> int:
    return max(1, round(seconds * 1000))
