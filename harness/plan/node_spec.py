"""`NodeSpec`: all that cutheal knows about one node before it is started."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from cutheal.harness.plan.group import Part
from cutheal.harness.programs.protocol import MemberProcedure, Observed, Probing, Program, View
from cutheal.harness.programs.variant import PLAIN, Variant


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerSpec:
    """What applies only to a node that runs in a container.

    Args:
        host_names: Its own host name, or "" for the node's name, and then its aliases.
        on_host_of: The node whose network namespace it joins, or "" if it has its own.
        outside: The real address of each outside server, by the address that the container uses for it.
        restarts_itself: Whether the engine restarts it when it exits.
        shares_volumes: Whether it shares a volume with other nodes.
    """

    host_names: tuple[str, ...]
    on_host_of: str
    outside: Mapping[str, str]
    restarts_itself: bool
    shares_volumes: bool


class ReadinessHint(NamedTuple):
    """Advice for a node that still shows the view `unmet` when its time to start is over."""

    unmet: View
    text: str


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class NodeSpec:
    """One node of a plan. The defaults are those of a program that has only the members of `Program`."""

    name: str
    program: Program
    """The user's object. Use only the members of `Program`, because all else is resolved below."""

    # ---- its place in the cluster, which outlasts an upgrade ----

    part: Part | None = None
    """The whole system that it belongs to."""
    family: str = ""
    """The first node that was described with the same program, or "" in a cluster of one program.

    The nodes of a family are each other's `{members}`, and `wait_converged` compares their data.
    """
    like: str = ""
    """For a node that was added, the initial node from which its program stems."""
    variant: Variant = PLAIN
    is_users: bool = True
    """Whether it runs a program of the user's own, and not nodecore or a ready-made system."""

    # ---- its process ----

    prepare: Callable[[Callable[[str], None]], object] | None = None
    """Obtains what the program needs on this machine, such as an image, and reports the progress."""
    container: ContainerSpec | None = None
    software: object = None
    """What the program runs, without its settings. It is only compared with that of other nodes."""
    version: str | None = None
    """The product and the exact version that reports name."""
    boot_real_s: float | None = None
    """The wall-clock seconds that it may take to become ready. None means 200 scaled seconds."""
    after: Collection[str] = ()
    """The nodes or systems that have to be ready before its first start."""
    before: Sequence[str] = ()
    """The command that runs once before the first node of its family starts."""
    form: Callable[..., object] | None = None
    """Joins all nodes that have this function into one system."""
    join: MemberProcedure | None = None
    leave: MemberProcedure | None = None
    """What its program or its system does when it is added, and when it is removed."""
    restart: Literal["always", "on-failure"] | None = None
    """When cutheal starts it again after an exit."""
    takes_restart_policy: bool = False
    """Whether its description could have a `restart`."""
    main_signal: int | None = None
    """The signal that stops a ready-made server, if its service sends it only to the main process."""
    private_tmp: bool = False
    """Whether it has its own /tmp."""
    watches_server: bool = False
    """Whether it counts as dead once its server is, although other processes of it may live on."""

    # ---- its network ----

    netns: bool = False
    """Whether it runs in a network namespace of its own."""
    ports: Mapping[str, int] = field(default_factory=dict)
    """Its named and fixed ports. The main port has the name "", and 0 means any free port."""
    has_port: bool = True
    """Whether it is meant to listen on its main port. A worker is not."""
    sometimes_closed: Collection[str] = ()
    """The names of the ports on which it does not always listen."""
    unix_socket: str | None = None
    """The name of the Unix socket on which it listens instead of its main port."""
    has_front_door: bool = False
    """Whether it advertises the address of a proxy instead of the one on which it listens."""
    probing: Probing = None
    uses_only_links: bool = False
    """Whether it never connects around its links, so that nothing has to watch for that."""
    calls_all_it_sees: bool = False
    """Whether it considers a peer healthy only after a successful call over the link to that peer."""
    needs_single_address: Callable[[str], bool] | None = None
    """Returns whether a node of some name would refuse an interface with two addresses, as Consul may."""

    # ---- its time ----

    default_time_scale: float | None = None
    """The time scale of a cluster that sets none. None means the session's."""
    follows_time_scale: bool = False
    """Whether it scales its own timers by `NodePlan.time_scale`."""
    timeout_s: float = 1.0
    """The shortest time after which it marks a silent peer as down."""
    logs_timestamps: bool = False
    """Whether each line of its log begins with `monotonic=`, the time at which it was written."""

    # ---- how it is observed ----

    data: object = None
    """The `data=` of its description. Like `digest`, it is only compared with that of other nodes."""
    digest: object = None
    readiness: Callable[[Observed], View] | None = None
    """Returns a view that only says whether it is ready, which works before its system is formed."""
    readiness_hint: ReadinessHint | None = None
    outline: Callable[[Observed], View] | None = None
    """Returns its view without the data."""
    read_leader: Callable[[Any, str | None], bool | str] | None = None
    """Given its client and a key, returns whether it leads, or the name or address of its leader."""
    metrics: Callable[[Observed], str] | None = None
    """Returns text for a failure's bundle."""
    resets_quickly: bool = False
    """Whether a reset is so quick that even a search should get a cluster that is like new."""

    @property
    def reports_role(self) -> bool:
        """Whether it can be asked if it leads, so that its log is not needed for that."""
        return bool(self.variant.election or self.read_leader)

    @property
    def restarts_itself(self) -> bool:
        """Whether it is a container that the engine restarts when it exits."""
        return bool(self.container and self.container.restarts_itself)
