"""The guarantees of the Distro protocol, which are checked repeatedly while a schedule runs.

Once a node has shown the result of a write, it keeps showing it: a registered instance stays until it is
removed, and a removed instance does not reappear. A live client stays listed and healthy on every node that
it can reach without interruption. A write with an indeterminate outcome guarantees nothing.
"""

from cutheal.nodecore.config import Profile
from cutheal.nodecore.core.model.answers import Answer, Done
from cutheal.nodecore.core.model.messages import ListDigests
from cutheal.nodecore.core.model.records import Instance
from tests.nodecore.simulation.lossy_world import SimulatedWorld
from tests.nodecore.simulation.outcome import Violation
from tests.nodecore.simulation.schedule import IPS, SERVICES, Write, WriteKind

REPLICATION_S = 4.0
"""The time to replicate a write to all nodes: the batching delay plus the latency."""
LOSSY_REPLICATION_S = 30.0
"""The time to replicate a write if messages are being lost, or have just been, so that it needs retries."""
RECONNECT_S = 15.0
"""The time after a heal until a node has contacted the others and learned of a client's heartbeats."""
QUIET_S = 6.0
"""The final part of a run, in which no repair may happen. It is longer than a verification period."""
HEARTBEAT_SERVICES = tuple(f"DEFAULT_GROUP@@Live{letter}" for letter in "ABC")
WRITE_NUMBER_KEY = "written"
"""The metadata key under which an instance carries the number of the write that registered it."""
InstanceKey = tuple[str, str]
"""A service and an IP address."""


class InvariantChecker:
    """Tracks the writes and faults of one run, and raises `Violation` if a node breaks a guarantee."""

    def __init__(self, world: SimulatedWorld) -> None:
        self._world = world
        self.is_strict = world.profile is Profile.CORRECTED
        self.writes = 0
        self._expected: dict[InstanceKey, str | None] = {}
        """The number of each instance's last registration, or None if it was removed afterward."""
        self._indeterminate: dict[InstanceKey, None] = {}
        """The instances whose last write has an indeterminate outcome."""
        self._written_at: dict[InstanceKey, float] = {}
        self._last_writer: dict[InstanceKey, str] = {}
        """The node that executed the last write."""
        self._surviving_writer: dict[InstanceKey, str] = {}
        """The node that executed the last write, if it has not restarted since."""
        self._contacted_node: dict[InstanceKey, str] = {}
        """The node that received the last write from the client, if it has served without interruption."""
        self._deleted: dict[str, bool] = {}
        """Whether the last write to a service was its deletion."""
        self._may_be_recreated: dict[str, None] = {}
        """The services with an unacknowledged registration, which may take effect after a later delete."""
        self._writers: dict[str, dict[str, None]] = {}
        """The nodes that wrote to a service. Under `documented`, their lists overwrite each other."""
        self._last_shown: dict[tuple[str, InstanceKey], str | None] = {}
        """The number of the registration that each node showed at the previous check."""
        self._converged: dict[tuple[str, InstanceKey], None] = {}
        """The instances that a node has shown in their expected state, and must keep showing that way."""
        self.clients: dict[str, dict[str, float]] = {}
        """For each live client, the nodes that it reaches, and since when."""
        self._fault_free_since: float | None = world.now
        self._split_clients: dict[str, None] = {}
        """The clients whose heartbeats go to both sides of a partition, so that each side misses some."""
        self._recovering: dict[str, None] = {}
        """The nodes that are back but have not contacted all others, which may have expired clients."""

    def on_write(
        self,
        write: Write,
        contacted: str,
        writer: str,
        shown: dict[str, Instance],
        response: Answer | None,
        sent_at: float,
    ) -> None:
        """Record a write.

        Args:
            write: The write.
            contacted: The node that the client sent it to.
            writer: The node that was responsible for executing it.
            shown: The instances of the service on `writer` when the write was sent.
            response: The response, or None if there was none.
            sent_at: When the write was sent.
        """
        service = SERVICES[write.service]
        ips = IPS if write.kind is WriteKind.DELETE else (IPS[write.ip],)
        if response is not None and not isinstance(response, Done) and getattr(response, "definite", False):
            return
        self._writers.setdefault(service, {})[writer] = None
        for ip in ips:
            key = (service, ip)
            if self._fault_free_s > LOSSY_REPLICATION_S:
                self._indeterminate.pop(key, None)  # All delayed messages have arrived by now.
            is_within_skew = sent_at - self._written_at.get(key, 0.0) <= self._world.skew_s
            if is_within_skew and not self._follows_last_write(key, contacted, writer, shown):
                self._indeterminate[key] = None  # Skewed clocks cannot order the writes of two nodes.
            self._last_writer[key] = self._surviving_writer[key] = writer
            self._contacted_node[key] = contacted
            if isinstance(response, Done):
                self._expected[key] = str(self.writes) if write.kind is WriteKind.REGISTER else None
                self._written_at[key] = self._world.now
            else:  # The write may still take effect at any time.
                self._indeterminate[key] = None
            self._converged = {(node, other): None for node, other in self._converged if other != key}
        if write.kind is not WriteKind.DEREGISTER and self._fault_free_s > LOSSY_REPLICATION_S:
            self._may_be_recreated.pop(service, None)
        if isinstance(response, Done) and write.kind is not WriteKind.DEREGISTER:
            self._deleted[service] = write.kind is WriteKind.DELETE
        elif write.kind is WriteKind.REGISTER:
            self._may_be_recreated[service] = None

    def _follows_last_write(
        self, key: InstanceKey, contacted: str, writer: str, shown: dict[str, Instance]
    ) -> bool:
        """Return whether a write is causally after the last one, because a node on its path has seen that."""
        _, ip = key
        return (
            self._last_writer.get(key) == writer
            or _is_shown(shown, ip, self._expected.get(key))
            or self._contacted_node.get(key) == contacted
            or (contacted, key) in self._converged
        )

    @property
    def _fault_free_s(self) -> float:
        """How long the cluster has been fault-free."""
        return 0.0 if self._fault_free_since is None else self._world.now - self._fault_free_since

    def on_fault_change(self) -> None:
        """Record that a fault may have started or ended."""
        if not self._world.is_fault_free:
            self._fault_free_since = None
        elif self._fault_free_since is None:
            self._fault_free_since = self._world.now
        for client, reached in self.clients.items():
            if self._spans_partition(list(reached)):
                self._split_clients[client] = None
            elif client in self._split_clients:
                del self._split_clients[client]
                self.clients[client] = dict.fromkeys(reached, self._world.now)

    def _spans_partition(self, nodes: list[str]) -> bool:
        """Return whether the serving ones among `nodes` form more than one connected component."""
        running = [node for node in nodes if self._world.are_connected(node, node)]
        side = running[:1]
        for node in side:
            side += [
                other for other in running if other not in side and self._world.are_connected(node, other)
            ]
        return len(side) < len(running)

    def on_data_lost(self, node: str) -> None:
        """Record that a node lost its data, including any write that it had not replicated yet."""
        others = [self._world.listed(other) or {} for other in self._world.addresses if other != node]
        within_s = LOSSY_REPLICATION_S if self._world.loss else REPLICATION_S
        for (service, ip), number in self._expected.items():
            age_s = self._world.now - self._written_at[service, ip]
            is_replicated = self._fault_free_s > LOSSY_REPLICATION_S and age_s > within_s
            is_replicated |= self._surviving_writer.get((service, ip), node) != node
            if not is_replicated and not (
                number and any(_write_number(view, service, ip) == number for view in others)
            ):
                self._indeterminate[service, ip] = None
        self._surviving_writer = {
            key: holder for key, holder in self._surviving_writer.items() if holder != node
        }
        self.on_node_unavailable(node)

    def on_node_unavailable(self, node: str) -> None:
        self._contacted_node = {key: other for key, other in self._contacted_node.items() if other != node}
        self._converged = {key: None for key in self._converged if key[0] != node}
        self._last_shown = {key: number for key, number in self._last_shown.items() if key[0] != node}

    def on_node_available(self, node: str) -> None:
        self._recovering[node] = None
        for reached in self.clients.values():
            if node in reached:
                reached[node] = self._world.now

    def on_client_cut_off(self, client: str, node: str) -> None:
        self.clients[client].pop(node, None)
        self._converged = {key: None for key in self._converged if key[0] != node or key[1][1] != client}

    def on_heal(self) -> None:
        for reached in self.clients.values():
            for node in self._world.addresses:
                reached.setdefault(node, self._world.now)

    def check(self) -> None:
        """Check the current state of all serving nodes."""
        if not self.is_strict:
            return
        for node in self._world.addresses:
            view = self._world.listed(node)
            if view is not None:
                self._check_writes(node, view)
                self._check_clients(node, view)

    def check_final_state(self) -> None:
        """Check that a healed cluster has converged on the result of the writes."""
        data = {node: self._world.state(node).data for node in self._world.addresses}
        first, *others = data
        for node in others:
            if data[node] != data[first]:
                raise Violation(f"{node} and {first} hold different data")
        view = self._world.listed(first) or {}
        for (service, ip), number in self._expected.items():
            contested = not self.is_strict and len(self._writers[service]) > 1
            if (
                (service, ip) not in self._indeterminate
                and not contested
                and _write_number(view, service, ip) != number
            ):
                raise Violation(f"{ip} of {service} {'is missing' if number else 'came back'} in the end")
        for service, deleted in self._deleted.items():
            is_indeterminate = service in self._may_be_recreated or any(
                (service, ip) in self._indeterminate for ip in IPS
            )
            if deleted and self.is_strict and not is_indeterminate and service in view:
                raise Violation(f"{service} was deleted but still exists at the end")
        for at, node, call in reversed(self._world.calls):
            if at < self._world.now - QUIET_S:
                break
            if isinstance(call.message, ListDigests):  # A duplicate digest can cause a pull, so ignore those.
                raise Violation(f"{node} and {call.target} still differ, though nothing is written")

    def check_clients_are_listed(self, clients: list[str]) -> None:
        """Check that a heal restores these clients on every node without any further heartbeat."""
        for node in self._world.addresses if self.is_strict else ():
            view = self._world.listed(node) or {}
            for client in clients:
                missing = [service for service in HEARTBEAT_SERVICES if client not in view.get(service, {})]
                if missing:
                    raise Violation(
                        f"{client} of {missing[0]} is missing at {node} after a heal without beats"
                    )

    def check_clients_have_expired(self) -> None:
        """Check that no node lists a client, long after all clients have died."""
        for node in self._world.addresses:
            view = self._world.listed(node) or {}
            for service in HEARTBEAT_SERVICES:
                for client in view.get(service, {}):
                    raise Violation(f"{client} of {service} died long ago and is listed at {node}")

    def _check_writes(self, node: str, view: dict[str, dict[str, Instance]]) -> None:
        for (service, ip), expected in self._expected.items():
            key = (node, (service, ip))
            shown, before = _write_number(view, service, ip), self._last_shown.get(key)
            self._last_shown[key] = shown
            if (service, ip) in self._indeterminate:
                continue
            if shown != expected and key in self._converged:
                raise Violation(f"{ip} of {service} {'is missing' if expected else 'came back'} at {node}")
            if shown == expected and (shown or before):  # A node that never showed it may still receive it.
                self._converged[key] = None

    def _check_clients(self, node: str, view: dict[str, dict[str, Instance]]) -> None:
        if self._fault_free_s >= RECONNECT_S:
            self._recovering.clear()
        for client, reached in self.clients.items():
            is_new = self._world.now - reached.get(node, self._world.now) < RECONNECT_S
            if client in self._split_clients or node in self._recovering or is_new:
                self._converged = {
                    key: None for key in self._converged if key[0] != node or key[1][1] != client
                }
                continue
            for service in HEARTBEAT_SERVICES:
                instance = view.get(service, {}).get(client)
                if instance is not None and instance.healthy:
                    self._converged[node, (service, client)] = None
                elif (node, (service, client)) in self._converged:
                    raise Violation(f"{client} of {service} is alive but not listed as healthy at {node}")


def _is_shown(listed: dict[str, Instance], ip: str, number: str | None) -> bool:
    return number is not None and _write_number({"": listed}, "", ip) == number


def _write_number(view: dict[str, dict[str, Instance]], service: str, ip: str) -> str | None:
    instance = view.get(service, {}).get(ip)
    return dict(instance.metadata).get(WRITE_NUMBER_KEY) if instance is not None else None
