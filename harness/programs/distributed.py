"""`DistributedSystem` describes a system as a whole: its nodes, its URL, and how it is formed and operated.

A `Program` knows only one node. The classes in `cutheal.systems` are all built on this module.
"""

import signal
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, ClassVar, NamedTuple, Self

from cutheal.execution.clock import SPEED_MAX
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Program, ProgramError
from cutheal.harness.programs.replicated_store import ReplicatedStore


class NotInstalled(ProgramError):
    """A server or a client library is missing. The message has the command that installs it.

    Example:
        with pytest.raises(NotInstalled):
            cluster_factory(program=Etcd(bin_dir="/nowhere"))
    """


class HostPort(NamedTuple):
    """An address for clients. It is a pair, as most libraries take it, and its `str` is `host:port`.

    Example:
        redis.Sentinel(cluster.addresses)
        servers = [f"nats://{address}" for address in cluster.addresses]
    """

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Clients:
    """The clients with which `cluster.check` tests a system when it is given no functions.

    Example:
        Clients(connect=lambda node: redis.Redis(node.host, node.port), store=REDIS)

    Args:
        connect: Opens a connection to one node.
        store: The functions for each model, by its name.
        is_log: Whether a read replays all data. The clients then only write, to one key, until the end.
        replicated: What replication checks and the model "eventual" use, if the system is a store of keys.
    """

    connect: Callable[[NodePlan], Any]
    store: Mapping[str, Mapping[str, Callable[..., Any]]]
    is_log: bool = False
    replicated: ReplicatedStore | None = None


class DistributedSystem(ABC):
    """The base class for a description of a whole system. Pass one as `program=`, or in `nodes={...}`.

    Equal descriptions share a cluster in a search, so make a subclass a frozen dataclass. The methods that
    get nodes bypass all cuts. If one raises an exception of the programs' `no_answer`, it is called again.
    Each may be a coroutine function. A node that one of them restarts does not count as a fault of the test.

    Example:
        @dataclass(frozen=True)
        class Boards(DistributedSystem):
            name = "boards"

            def programs(self, prefix):
                return {f"{prefix}board{number}": BOARD for number in (1, 2, 3)}

            def url(self, addresses):
                return f"http://{addresses[0]}"

            def write(self, leader, others, key):
                leader.api.post("/messages", "hello")
    """

    name: ClassVar[str]
    """The name that messages use."""
    client_errors: ClassVar[Sequence[str]] = ()
    """The base exceptions of its usual clients, as "module:Class". Waits and checks tolerate them."""
    rejection: ClassVar[str] = ""
    """A regular expression for the words in its log with which a starting server rejects a setting."""
    max_speed: ClassVar[float] = SPEED_MAX
    """The highest `speed=` at which it works."""
    why_no_faster: ClassVar[str] = "its description says so"
    """The reason for `max_speed`, worded to follow "because"."""
    any_node_takes_writes: ClassVar[bool] = False
    """Whether a client may write at any node, for example because each forwards to the leader."""
    has_one_address: ClassVar[bool] = False
    """Whether its clients cannot find the leader, so that `addresses` and `url` have the primary address."""
    stop_signal: ClassVar[int] = signal.SIGTERM
    """The signal for a clean stop. SIGTERM goes to all processes of a node, and any other to the first."""
    netns: bool | None = True
    """Whether its programs use namespaces. In a dataclass, None lets cutheal choose, by making a copy."""

    @abstractmethod
    def programs(self, prefix: str) -> Mapping[str, Program]:
        """Return the program of each node, by a name that begins with `prefix`. All need its `netns`.

        Example:
            return {f"{prefix}etcd{number}": ETCD for number in (1, 2, 3)}

        Raises:
            NotInstalled: The server is missing.
        """

    @abstractmethod
    def url(self, addresses: Sequence[HostPort]) -> str:
        """Return the URL that its usual client takes. Addresses that are likely to work come first.

        Example:
            return ",".join(f"http://{address}" for address in addresses)
        """

    @abstractmethod
    def write(self, leader: Any, others: Sequence[Any], key: str | None) -> None:
        """Make one write at the node that leads `key`, or raise. `others` are the nodes that it can reach.

        This shows that the system is formed, and that a failover is complete.

        Example:
            leader.api.put("/keys/cutheal", "written")
        """

    def prepare(self, tell: Callable[[str], None]) -> None:  # noqa: B027 - most systems need nothing
        """Obtain what `programs` needs, such as a download, and report the progress to `tell`.

        It is called before each cluster and upgrade, but never for a test that does not run.

        Example:
            if not SERVER.exists():
                tell("building the server")
                subprocess.run(["make", SERVER], check=True)
        """

    def primary_url(self, address: HostPort) -> str | None:  # noqa: ARG002 - subclasses use it
        """Return the URL for one address that follows the leader, or None if clients must know all members.

        Example:
            return f"http://{address}"
        """
        return None

    def serves_clients(self, node: str) -> bool:  # noqa: ARG002 - subclasses use it
        """Return whether the node of this name is among `cluster.addresses`. By default, all are.

        Example:
            return "sentinel" in node
        """
        return True

    def form(self, nodes: Sequence[Any]) -> str | None:  # noqa: ARG002 - subclasses use it
        """Take the next step to join the ready nodes. Return what is still missing, or None if nothing is.

        It is polled at the start, by `cluster.wait_ready`, after a wipe, and before a failover.

        Example:
            lagging = [node.name for node in nodes if not node.api.document("/status")["in_sync"]]
            return f"{lagging[0]} is not in sync" if lagging else None
        """
        return None

    def log_positions(self, leader: Any, others: Sequence[Any], key: str | None) -> Mapping[Any, int]:  # noqa: ARG002 - subclasses use them
        """Return how far the leader's log goes, and how much of it each of its replicas among `others` has.

        A failover polls this until the replicas have the earlier writes, also while a node is down or cut off
        and the system cannot be formed. If writes wait for a majority, it is not needed. A drill also calls
        this method while `hold_writes` is in effect, so the method must never write.

        Example:
            return {node: node.api.document("/status")["offset"] for node in (leader, *others)}
        """
        return {}

    def failover_problem(self, old: Any, others: Sequence[Any], key: str | None) -> str | None:  # noqa: ARG002 - subclasses use them
        """Return why `others`, which run and are connected, could not accept writes without `old`, or None.

        A replication check also calls this if no node takes writes after it has killed `old`.

        Example:
            return "no majority would be left; restart a node first" if len(others) < 2 else None
        """
        return None

    def promote(self, old: Any, others: Sequence[Any]) -> None:  # noqa: B027 - most systems do it themselves
        """Replace the leader, which has just been killed or cut off. By default, the system does that.

        Example:
            others[0].api.post("/promote")
        """

    def hand_over(self, old: Any, others: Sequence[Any], key: str | None) -> bool:  # noqa: ARG002 - subclasses use them
        """Make the leader step down by the server's own procedure, and return whether there is one.

        It may be called again when that has happened. Without such a procedure, a switchover is a clean
        stop, `promote`, and a start.

        Example:
            old.api.post("/step-down")
            return True
        """
        return False

    def hold_writes(self, leader: Any) -> bool | Callable[[], object]:  # noqa: ARG002 - subclasses use it
        """Make the leader leave writes unanswered for a second or more, and return whether it can.

        A drill calls this before it kills or silences the leader, so that the leader dies in the middle of a
        write. A server that holds a write before applying it, as Redis does, returns a function that lets the
        held writes be applied. cutheal calls that function after it has cut off the replies.

        Example:
            leader.api.call("CLIENT", "PAUSE", 10_000, "WRITE")
            return lambda: leader.api.call("CLIENT", "UNPAUSE")
        """
        return False

    @property
    def facts(self) -> Sequence[str]:
        """What a test should know about how it runs. The report has these texts, and `-v` prints them.

        Example:
            return ["the servers run without TLS"]
        """
        return []

    @property
    def outage_loss(self) -> str | None:
        """Why its servers return from a clean stop without their data, if they do. A drill says this.

        Example:
            return None if self.persistent else "it keeps its data only in memory; pass persistent=True"
        """
        return None

    def wipe_problem(self, node: Any, others: Sequence[Any]) -> str | None:  # noqa: ARG002 - subclasses use them
        """Return why a node could never join the running `others` again without its data, or None.

        Example:
            return None if others else "no node is left from which it could copy the data"
        """
        return None

    def after_wipe(self, node: Any, others: Sequence[Any]) -> None:  # noqa: B027 - most systems need nothing
        """Prepare the running `others` for a node that is about to start with an empty data directory.

        Example:
            others[0].api.delete(f"/members/{node.name}")
        """

    def join(self, node: Any, others: Sequence[Any]) -> object:  # noqa: ARG002 - subclasses use them
        """Make a new node a member, as `ExternalProgram(join=)` does. Without it, the members are fixed.

        The node runs the program of another member. Before a `yield`, it has not been started, and this
        method can write its `data_dir`. `form` is polled afterward.

        Example:
            if node.address not in others[0].api.document("/members"):
                others[0].api.post("/members", node.address)
            yield
        """
        return None

    def leave(self, node: Any, others: Sequence[Any]) -> object:  # noqa: ARG002 - subclasses use them
        """End the membership of a node that may lead or be down, as `ExternalProgram(leave=)` does.

        Example:
            others[0].api.delete(f"/members/{node.address}")
        """
        return None

    def default_key(self, nodes: Sequence[Any]) -> str | None:  # noqa: ARG002 - subclasses use it
        """Return the key whose leader a call without `key=` means, if each key has its own.

        Example:
            return nodes[0].api.document("/topics")[0]
        """
        return None

    def clients(self) -> Clients | None:
        """Return the default clients of `cluster.check`, or None if there are none.

        Example:
            return Clients(connect=connect, store=REDIS)

        Raises:
            NotInstalled: They need a library that is missing.
        """
        return None

    def upgrade_problem(self, new: Self) -> str | None:  # noqa: ARG002 - subclasses use it
        """Return why its nodes cannot be restarted as those of `new`, or None if they can.

        Example:
            return "the data format differs" if new.major != self.major else None
        """
        return None


def imported_client_errors(system: DistributedSystem) -> list[type[Exception]]:
    """Return the `client_errors` of the libraries that are in use. No other can raise, so none is loaded."""
    names = (name.partition(":") for name in system.client_errors)
    return [attrgetter(error)(sys.modules[module]) for module, _, error in names if module in sys.modules]
