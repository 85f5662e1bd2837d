"""`ReadyMade`: the arguments that all ready-made systems have, and what they do alike."""

import re
import signal
import socket
from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import KW_ONLY, dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any, ClassVar

from cutheal import Command, DistributedSystem, ExternalProgram, Node, NodePlan, ProgramError, Unsupported
from cutheal.output.masking import learn_settings
from cutheal.systems.admin.errors import NO_ANSWER
from cutheal.systems.downloads import NotFetched
from cutheal.systems.environment import environment_for
from cutheal.systems.settings import (
    all_problems,
    comparable,
    flattened,
    has_none,
    reserved_problem,
    unquoted,
    with_none_spelled_out,
)
from cutheal.systems.software import Installation, Software
from cutheal.systems.versions import NamedVersion, parse_version

Functions = Mapping[str, Callable[..., Any]]
"""The operations of one model, as `cluster.check` takes them."""

OWN_NAME = "cutheal"
"""The name of the key, stream, queue or topic that cutheal writes to."""

BOOT_REAL_S = 300.0
"""Several clusters of Java or Erlang servers may start at once on a small machine."""

NODES_MAX = 15
"""A cluster has up to 50 nodes, which leaves room for helpers, other systems and applications."""

BRING_BACK = "first restart the nodes that are down and heal the cuts, as cluster.restore() does"
"""The remedy for a failover that would leave too few nodes."""

UNPRIVILEGED_USER = "nobody"
"""Under root, servers that refuse it run as this user, which exists whichever way they were installed."""


@dataclass(frozen=True)
class Service(ExternalProgram):
    """A server whose service manager signals only its main process, which then stops the others."""

    unit_signal: int = signal.SIGTERM
    executable: str = ""

    @property
    def main_signal(self) -> int | None:
        """It is None if a subclass has wrapped the command, because the wrapper may pass on no signal."""
        is_own = isinstance(self.runs, Command) and self.runs.argv[0] == self.executable
        return self.unit_signal if is_own else None


@dataclass(frozen=True)
class ReadyMade(DistributedSystem):
    """The base class of the ready-made systems.

    In `settings`, True and False become the server's own words. None is a name without a value for MySQL,
    Galera, Kafka and ZooKeeper, and YAML's null for MongoDB and for Patroni's switches and slots. For a
    setting that has the value "none", such as `log_statement`, it is that value. `settings` do not reach
    options outside the server's configuration, such as Java's heap.

    A `config_file`, for the systems that take one, is UTF-8 of up to 1 MiB, and has no placeholders. It is
    read for each cluster and upgrade, but not for a plain restart. A relative path starts in pytest's working
    directory, and a relative include in the directory of its file. cutheal's own defaults apply where the
    file sets nothing. A name in `settings` replaces all of the file's entries of that name, except that
    `client-output-buffer-limit` and `plugin_load_add` add to them.

    Of your environment, the servers get only `PATH`, `LD_LIBRARY_PATH` and `JAVA_HOME`, and what a shim of
    asdf, mise, pyenv or jenv needs. The default clients of `cluster.check` ignore it too, except that libpq
    applies `PGTZ`, `PGDATESTYLE` and `PGGEQO`.

    The writes that show that a system is formed lock none of your tables. They leave no data behind, except
    in a stream, queue or topic named "cutheal". If a cluster has only ready-made systems, a nemesis also
    kills and pauses nodes by default.

    Example:
        Etcd(nodes=5, settings={"election-timeout": 2000}, bin_dir="/opt/etcd-3.5")
        Postgres(version="16")

    Args:
        nodes: The number of servers that hold data. The default is the smallest that survives one failure.
        settings: The server's own settings, by their own names. They may contain placeholders.
        bin_dir: The directory of the server's executables. The default is PATH, and where packages put them.
        version: The beginning of the server's version, such as "16" or "valkey 9", or an image such as
            "postgres:16-alpine". PostgreSQL, Redis, Valkey, MySQL, MongoDB and RabbitMQ are fetched from
            conda-forge if no installed server has that version.
        netns: Whether each node gets a network namespace. `Postgres`, `Redis` and `MySQL` can do without.
            By default, they follow the cluster's other programs, or else what the machine allows.

    Raises:
        ProgramError: The nodes cannot form a quorum, or the system could not form with these settings.
    """

    nodes: int = 3
    _: KW_ONLY
    settings: Mapping[str, Any] = field(default_factory=dict)
    bin_dir: str | Path | None = None
    version: str | float | None = None
    netns: bool | None = None

    needs_majority: ClassVar[bool] = True
    """Whether its nodes vote, so that two survive no more than one does."""
    fewest_nodes: ClassVar[int] = 1
    reserved: ClassVar[tuple[str, ...]] = ()
    """The settings that decide how the nodes are reached, which therefore cannot be changed."""
    last_words: ClassVar[str | None] = None
    """A regular expression for the cause that a server logs when it gives up on its start."""
    takes_lists: ClassVar[bool] = False
    """Whether the server's file has a notation for a Python list."""
    _main_signal: ClassVar[int | None] = None
    """The signal that the server's service sends to its main process. With None, all get SIGTERM."""
    _needs_netns: ClassVar[bool] = True
    _highest_minor: ClassVar[int] = 19
    """How high the second number of its versions goes. The float 3.1 may have been written as 3.10."""

    def __post_init__(self) -> None:
        system = type(self).__name__
        if type(self.nodes) is not int or not self.fewest_nodes <= self.nodes <= NODES_MAX:
            expected = f"an integer from {self.fewest_nodes} to {NODES_MAX}"
            raise ProgramError(f"{system}: nodes: expected {expected}, got {self.nodes!r}")
        if self.needs_majority and self.nodes == 2:
            raise ProgramError(f"{system}: nodes=2 has no quorum once either node fails; use 3, or 1")
        settings: object = self.settings
        if not isinstance(settings, Mapping) or not all(isinstance(name, str) for name in settings):
            raise ProgramError(f"{system}: settings: expected a dict of names and values, got {settings!r}")
        learn_settings(flattened(self.settings))
        object.__setattr__(self, "settings", with_none_spelled_out(self.settings))
        bin_dir: object = self.bin_dir
        if bin_dir is not None and not isinstance(bin_dir, str | Path):
            raise ProgramError(f"{system}: bin_dir: expected a directory, got {bin_dir!r}")
        self._settle_netns()
        if named := self._named_version:  # As text, 16 equals "16".
            object.__setattr__(self, "version", str(named))
        self._load()
        self._check_settings()
        if self._sources and self.last_words:  # It starts with the defaults, so the settings are the cause.
            object.__setattr__(self, "rejection", f"{self.rejection}|{self.last_words}")

    @abstractmethod
    def installation(self) -> Installation:
        """Return the server that it would run. Its `version` is a tuple of numbers. It downloads nothing.

        Example:
            if Etcd().installation().version < (3, 5):
                pytest.skip("this needs etcd 3.5")

        Raises:
            NotInstalled: It is missing.
            ProgramError: Its version is not supported.
        """

    def prepare(self, tell: Callable[[str], None]) -> None:
        """Fetch the server that `version` names, unless it is installed or cached. Clusters call this.

        Example:
            Postgres(version="16").prepare(print)

        Raises:
            NotInstalled: It is missing, and cannot be fetched.
            ProgramError: There is no such version, a checksum is wrong, or the cache cannot take it.
        """
        __tracebackhide__ = True
        if self._named_version is None:
            return
        try:
            self._named_installation()
        except NotFetched as missing:
            download = missing.download
        else:
            return
        try:
            download.fetch(tell)
        except ProgramError as error:
            raise error.with_traceback(None) from None  # The message says it all, and the frames have URLs.

    def _load(self) -> None:
        """Read the files that its arguments name, before the settings are checked."""

    @property
    def _all_settings(self) -> dict[str, Any]:
        """The user's settings from all arguments, under dotted names. A later one overrides the others."""
        return flattened(self.settings)

    @property
    def _sources(self) -> list[str]:
        """The names of the user's files and settings. Without any, it has the defaults."""
        return list(flattened(self.settings))

    @property
    def _arguments(self) -> str:
        """The arguments that can have a setting, for messages."""
        return "settings"

    def _settle_netns(self) -> None:
        system = type(self).__name__
        if self.netns is not None and type(self.netns) is not bool:
            raise ProgramError(f"{system}: netns: expected True, False or None, got {self.netns!r}")
        if self._needs_netns and self.netns is False:
            raise ProgramError(
                f"{system} needs network namespaces, so leave out netns=False; "
                "Postgres, Redis and MySQL can do without"
            )
        if self._needs_netns:
            object.__setattr__(self, "netns", True)

    def _named_installation(self) -> Installation:
        """Return the installation of the server to which `version` refers."""
        return self.installation()

    @property
    def _named_version(self) -> NamedVersion | None:
        if self.version is None:
            return None
        try:
            return parse_version(self.version, self._highest_minor)
        except ValueError as error:
            raise ProgramError(f"{type(self).__name__}: version: {error}") from None

    def _find(self, software: Software) -> Installation:
        """Return the installation of a server that its arguments select."""
        return software.find(self.bin_dir, self._named_version)

    def _check_settings(self) -> None:
        """Raise one ProgramError that names all refused settings."""
        given = flattened(self.settings)
        reserved = [name for name in given if self._is_reserved(name)]
        problems, bare = [reserved_problem(reserved)], []
        for name, value in given.items():
            if name in reserved:
                continue
            if isinstance(value, set | bytes) or (isinstance(value, list | tuple) and not self.takes_lists):
                expected = "the value as a string, as the server's own file has it"
                problems.append(f"{name}: expected {expected}, got {value!r}")
            elif has_none(value) and not self._takes_none(name):
                bare.append(name)
        if bare:
            problems.append(f"{', '.join(bare)}: expected a value, got None; give one, or leave the name out")
        if problem := all_problems(*problems, self._settings_problem()):
            raise ProgramError(f"{type(self).__name__}: {self._arguments}: {problem}")

    def _is_reserved(self, name: str) -> bool:
        return comparable(name) in map(comparable, self.reserved)

    def _takes_none(self, name: str) -> bool:
        """Return whether the server's own file can have this setting without a value."""
        return True

    def _settings_problem(self) -> str | None:
        """Return why it could never form with its settings, although the server would accept them."""
        return None

    def _setting(self, name: str, default: object = None) -> Any:
        """Return the value of one of its settings, however the user has spelled and quoted that."""
        given = {comparable(key): value for key, value in self._all_settings.items()}
        return unquoted(given.get(comparable(name), default))

    @contextmanager
    def _giving_up_on(self, refusal: str) -> Iterator[None]:
        """Turn an error that matches a pattern into ProgramError, so that no wait repeats the request."""
        try:
            yield
        except NO_ANSWER as error:
            if self._sources and re.search(refusal, str(error)):
                raise self._cannot_form(str(error)) from None
            raise

    def _cannot_form(self, cause: str) -> ProgramError:
        names = ", ".join(self._sources)
        return ProgramError(f"{self.name} cannot form with its settings ({names}): {' '.join(cause.split())}")

    def _names(self, prefix: str, stem: str) -> list[str]:
        return [f"{prefix}{stem}{number}" for number in range(1, self.nodes + 1)]

    def _program(
        self, command: Command, connect: Callable[[NodePlan], Any], **options: Any
    ) -> ExternalProgram:
        defaults: dict[str, Any] = {
            "name": self.name,
            "version": self.installation().release,
            "no_answer": NO_ANSWER,
            "boot_real_s": BOOT_REAL_S,
        }
        environment = {
            name: value.replace("{", "{{").replace("}", "}}")  # These have no placeholders.
            for name, value in environment_for(command.argv).items()
        }
        isolated = replace(command, env={**environment, **command.env}, inherit_env=False)
        # The program carries the signal, because a system may also have other servers, or the user's own.
        if self._main_signal is None:
            return ExternalProgram(isolated, connect=connect, **defaults | options)
        defaults |= {"unit_signal": self._main_signal, "executable": command.argv[0]}
        return Service(isolated, connect=connect, **defaults | options)


def host_of(node: str) -> str:
    """Return the placeholder for a node's IP address. Names would not resolve in the test's process."""
    return f"{{nodes[{node}].host}}"


@cache
def free_port(usual: int) -> int:
    """Return a server's usual port, or another if this machine listens on that one on all its addresses.

    The test could not reach such a port at the addresses that the nodes announce.
    """
    for port in range(usual, usual + 1000, 100):
        with socket.socket() as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                trial.bind(("127.255.255.254", port))
            except OSError:
                continue
        return port
    return usual


def only_key(kind: str, names: Iterable[str]) -> str:
    """Return the one stream, queue or topic that the test has created, or else cutheal's own.

    Raises:
        Unsupported: There are several. The failover of some other one would test nothing.
    """
    created = sorted(set(names) - {OWN_NAME})
    if len(created) > 1:
        raise Unsupported(f"the {kind} {', '.join(created)} each have their own leader; choose one with key=")
    return created[0] if created else OWN_NAME


def majority_problem(group: str, voters: Collection[str], others: Sequence[Node]) -> str | None:
    """Return why the nodes that a failover leaves are no majority of the named voters, if they are not."""
    left = [node.name for node in others if node.name in voters]
    if 2 * len(left) > len(voters):
        return None
    return (
        f"{len(left)} of the {len(voters)} {group} would be left, which is no majority; "
        f"{BRING_BACK}, or use more of them"
    )


def require_majority_for_removal(
    group: str, voters: Collection[str], node: Node, others: Sequence[Node]
) -> None:
    """Raise Unsupported unless a majority of the named voters runs before and after a removal."""
    before = majority_problem(group, voters, [node, *others] if node.is_running else others)
    if problem := before or majority_problem(group, [name for name in voters if name != node.name], others):
        raise Unsupported(f"{node.name} cannot be removed: {problem}")
