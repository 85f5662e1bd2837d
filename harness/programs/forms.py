"""Three ways to start a node of an external program: a WSGI factory, a Python function, or a command.

Each class validates its arguments when it is created, so a mistake raises ProgramError before any process
is started.
"""

import os
import pwd
import shutil
import stat
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from types import NoneType
from typing import TYPE_CHECKING, Any, ClassVar, TypeGuard

from msgspec import structs

from cutheal.dependencies import require
from cutheal.harness.machine.processes.users import closed_parent
from cutheal.harness.programs import placeholders
from cutheal.harness.programs.argv import check_argv
from cutheal.harness.programs.code import EXPECTED_FACTORY, Code, code_of, is_application
from cutheal.harness.programs.files import as_file
from cutheal.harness.programs.node_hooks import RUNNER_MODULE
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import PROBE_PATH, File, ProgramError, Start
from cutheal.harness.programs.waitress_members import require_waitress_members
from cutheal.output import masking

if TYPE_CHECKING:
    from cutheal.harness.programs.containers import Container

UNBUFFERED_PYTHON = ("PYTHONUNBUFFERED", "1")
"""A node's log is read while it runs and after it was killed, so output must not wait in a buffer."""


class _PythonCode:
    """The base of `Wsgi` and `Function`, whose code is imported by a forked process."""

    __slots__ = ()

    code: Code
    env: Mapping[str, str]
    runner: ClassVar[str]
    """The function in `RUNNER_MODULE` that runs the code."""
    runner_packages: ClassVar[tuple[str, ...]] = ()
    dials_links: ClassVar[bool] = True

    @property
    def name(self) -> str:
        """The name that messages use for it."""
        return self.code.function

    def start(self, plan: NodePlan) -> Start:
        """Return the process to fork for one node."""
        require(*self.runner_packages)
        if "waitress" in self.runner_packages:
            require_waitress_members()
        code, env = self.code, placeholders.fill_env(self.env, plan)
        if (path := dict(env).get("PYTHONPATH")) and code.is_of_object:
            # Otherwise pytest's copy of the module would run with another version of the rest of its package.
            code = structs.replace(code, preferred_directories=tuple(path.split(os.pathsep)))
        return Start(entry=f"{RUNNER_MODULE}:{self.runner}", argv=(code.to_json(), plan.to_json()), env=env)


@dataclass(frozen=True, slots=True)
class Wsgi(_PythonCode):
    """Runs each node as a WSGI application, which waitress serves on one port for both clients and peers.

    The server has 8 threads and accepts up to 1,000 connections. After SIGTERM, it finishes the requests
    that it has received. It passes `X-Forwarded-*` headers on, and accepts bodies below 1 GiB.

    All nodes run in pytest's working directory, so keep their files in `node.data_dir`.

    cutheal's probes have a thread of their own, so faults work while all 8 are blocked.

    A node is usually a fork, as is that of a `Function`. It gets a new interpreter if its environment changes
    `PYTHON*`, `LANG`, `LC_*`, `LD_*`, `DYLD_*`, `MALLOC_*` or `OPENSSL_*`. The directories in `PYTHONPATH`
    then come before pytest's `sys.path`.

    Example:
        def make_app(node):
            def app(environ, start_response):
                start_response("200 OK", [])
                return [node.name.encode()]
            return app

        HELLO = ExternalProgram(Wsgi(make_app))

    Args:
        factory: A module-level function that takes the `NodePlan` and returns the application, or its name as
            "package.module:function" or "path/to/file.py:function". It is called in the node's process.
        env: Variables that are added to pytest's environment before the module is imported. They may contain
            the placeholders of `Command`: `{"REDIS_URL": "redis://{links[redis]}"}`. One that Python reads
            at its start, such as `PYTHONPATH`, takes effect too.
        netns: Run each node in its own network namespace, where every port is free and node names resolve.

    Raises:
        ProgramError: Another process would not be able to import the factory.
    """

    factory: Callable[[NodePlan], Any] | str
    env: Mapping[str, str] = field(default_factory=dict)
    netns: bool = False
    code: Code = field(init=False, repr=False)

    runner = "run_wsgi"
    runner_packages = ("waitress",)
    has_peer_port: ClassVar[bool] = False
    has_front_door: ClassVar[bool] = True
    """cutheal chooses where the server listens, independently of the address that the node advertises."""
    probe_path: ClassVar[str] = PROBE_PATH
    """The server responds to probes itself, so the application never sees them."""

    def __post_init__(self) -> None:
        if is_application(self.factory):
            raise ProgramError(EXPECTED_FACTORY)
        object.__setattr__(self, "code", code_of(self.factory))
        check_env(self.env)


@dataclass(frozen=True, slots=True)
class Function(_PythonCode):
    """Runs each node as a Python function in its own process. The node exits when the function returns.

    Example:
        def serve(node):
            server = ThreadingHTTPServer((node.host, node.port), Handler)
            server.serve_forever()

        STORE = ExternalProgram(Function(serve))

    Args:
        function: A module-level function or coroutine function that takes the `NodePlan` and returns the exit
            status, or its name as "package.module:function" or "path/to/file.py:function".
        peer_port: Whether it serves other nodes on `plan.peer_port` instead of `plan.port`.
        env: Environment variables, as for `Wsgi`.
        netns: Run each node in its own network namespace, where every port is free and node names resolve.

    Raises:
        ProgramError: Another process would not be able to import the function.

    """

    function: Callable[[NodePlan], Coroutine[Any, Any, int | None] | int | None] | str
    peer_port: bool = False
    env: Mapping[str, str] = field(default_factory=dict)
    netns: bool = False
    code: Code = field(init=False, repr=False)

    runner = "run_function"
    probe_path: ClassVar[None] = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "code", code_of(self.function))
        check_env(self.env)

    @property
    def has_peer_port(self) -> bool:
        """Whether it serves other nodes on a separate port."""
        return self.peer_port


@dataclass(frozen=True, slots=True)
class Command:
    """Runs each node as an executable. The node includes every process that the executable starts.

    cutheal adds `PYTHONUNBUFFERED=1` unless `env` sets it, and `HOME`, `USER` and `LOGNAME` with `user`. With
    `speed=`, it sets `LSAN_OPTIONS`, because LeakSanitizer cannot run under the tracer. On macOS, it sets
    `CUTHEAL_ROOT_PID`, by which it recognizes a node's daemons.

    A command that starts Python 3.8 or newer directly, or through the first line of a script, loads hooks
    that watch its files, connections and threads. They come as a `sitecustomize` module, which restores the
    environment and `sys.path` before your code runs. They are not loaded with `-E`, `-I` or `-S`, with `user`
    under root, or in a new interpreter that the node starts. A node reports up to 32 failed tasks. On uvloop,
    an idle node can report a task whose error it has handled late.

    `cluster.host(name).run()` does not change to `user`. A `private_tmp` is not on the simulated disk.

    Example:
        REDIS = ExternalProgram(Command(["redis-server", "--port", "{port}"], env={"TZ": "UTC"}))

    Arguments, environment variables and files may contain placeholders: `{name}`, `{host}`, `{port}`,
    `{address}` (host:port), `{data_dir}`, `{members}` (all addresses, separated by commas), `{links[s2]}`
    (the address at which to connect to s2, with `.host` and `.port`), `{peers}` (all links, separated by
    commas), `{links}` (likewise, as `NAME=LINK`), `{config[KEY]}` and `{time_scale}`. Next to a system such
    as `nodes={"db": Patroni(), ...}`, there are also `{url[db]}` and `{addresses[db]}`. Write a literal
    brace twice.

    If the nodes tell each other their addresses, make each one listen on `{listen}` and advertise
    `{advertise}`, which is a proxy in front of it. `{nodes[s2]}` is the advertised address of s2. All three
    have `.host` and `.port`. Further ports have names: `{listen[gossip]}`, `{advertise[gossip]}` and
    `{nodes[s2][gossip]}`.

    Links lead to `{port}`, or to `{peer_port}` if the command uses that placeholder.

    Args:
        argv: The executable and its arguments.
        argv_of: The commands of nodes that are started differently, by node name.
        env: Variables that are added to pytest's environment.
        same_ports: Port numbers that are the same on all nodes, by port name; the main port has the name "".
            Each node then gets its own IP address in 127.0.0.0/8.
        netns: Run each node in its own network namespace, where every port is free and node names resolve.
        sometimes_closed: The names of ports that are not always open, such as that of a ZooKeeper leader.
            With "", the main port, a node does not count as crashed when only its server has exited.
        port: The number of the main port on all nodes. `port=2181` is short for `same_ports={"": 2181}`.
        files: The contents of files to create in each node's `data_dir`, by name. Literal braces, as in JSON,
            need not be doubled here. One that begins with `#!` can be the command. `File` sets a mode.
        cwd: The working directory. The default is the node's `data_dir`.
        user: The user to run as when pytest runs as root, for programs that refuse root, such as PostgreSQL.
            That user then owns the node's `data_dir`. Under any other user, this has no effect.
        inherit_env: Pass False to give it none of pytest's variables, not even PATH, but only those in `env`.
        env_of: Variables that some nodes get in addition to `env`, or in their place, by node name.
        files_of: Likewise for `files`, as in `{"s1": {"server.conf": PRIMARY}}`.
        unix_socket: For a server of a `DistributedSystem` in proxy mode: the name of a Unix socket on which
            it listens instead of `port`, in the private directory `{data_dir}.socket`. cutheal then serves
            that port, and keeps other users of the machine out.
        private_tmp: With `netns`, give each node its own /tmp, for a server that binds a fixed socket there.
            Only the entries that have its `data_dir`, its working directory, `TMPDIR`, Python, or a file in
            `argv` stay shared. A restart keeps the node's files there, and a wipe removes them.

    Raises:
        ProgramError: A placeholder is unknown, or the command is empty or a single string.
    """

    argv: Sequence[str]
    argv_of: Mapping[str, Sequence[str]] = field(default_factory=dict)
    env: Mapping[str, str] = field(default_factory=dict)
    same_ports: Mapping[str, int] = field(default_factory=dict)
    netns: bool = False
    sometimes_closed: Collection[str] = ()
    port: int = 0
    files: Mapping[str, str | File] = field(default_factory=dict)
    cwd: str | Path = ""
    user: str | None = None
    inherit_env: bool = True
    env_of: Mapping[str, Mapping[str, str]] = field(default_factory=dict, kw_only=True)
    files_of: Mapping[str, Mapping[str, str | File]] = field(default_factory=dict, kw_only=True)
    unix_socket: str | None = field(default=None, kw_only=True)
    private_tmp: bool = field(default=False, kw_only=True)

    probe_path: ClassVar[None] = None

    def __post_init__(self) -> None:
        self._check_main_port()
        if self.private_tmp and not self.netns:
            raise ProgramError("private_tmp: only a node in namespace mode has its own /tmp; pass netns=True")
        if self.cwd and not Path(self.cwd).is_dir():
            raise ProgramError(f"cwd: {Path(self.cwd).absolute()} is not a directory")
        if type(self.user) not in (str, NoneType) or self.user == "":
            raise ProgramError(f'user: expected the name of a user, such as "nobody", got {self.user!r}')
        for keyword in ("env_of", "files_of"):
            by_node = getattr(self, keyword)
            if not isinstance(by_node, Mapping) or not all(
                isinstance(own, Mapping) for own in by_node.values()
            ):
                raise ProgramError(
                    f'{keyword}: expected a mapping such as {{"s1": {{...}}}}, got {by_node!r}'
                )
        object.__setattr__(self, "files", _checked_files(self.files))
        object.__setattr__(
            self, "files_of", {name: _checked_files(own) for name, own in self.files_of.items()}
        )
        for argv in (self.argv, *self.argv_of.values()):
            check_argv(argv)
        for env in (self.env, *self.env_of.values()):
            check_env(env)
        for template in self._templates:
            placeholders.check(template)
        port_names = [name for name in self.ports if name]
        if isinstance(self.sometimes_closed, str) or not set(self.sometimes_closed) <= {"", *port_names}:
            choices = ", ".join(port_names) or "there are none"
            raise ProgramError(
                f"sometimes_closed: expected a list of named ports ({choices}), got {self.sometimes_closed!r}"
            )

    @property
    def name(self) -> str:
        """The name that messages use for it."""
        return Path(self.argv[0]).name

    @property
    def has_peer_port(self) -> bool:
        """Whether it serves other nodes on a separate port."""
        return self._uses("peer_port")

    @property
    def dials_links(self) -> bool:
        """Whether it connects to other nodes through proxies."""
        return self.has_front_door or self._uses("links", "peers")

    @property
    def has_front_door(self) -> bool:
        """Whether it advertises the address of a proxy instead of the one on which it listens."""
        return self._uses("advertise", "nodes")

    @property
    def names_its_port(self) -> bool:
        """Whether it declares its main port, or is told which one to use."""
        return "" in self.ports or self._uses("port", "address", "listen", "advertise")

    @property
    def ports(self) -> dict[str, int]:
        """Its named and fixed ports, by name. The number 0 means that each node gets a different one."""
        ports = placeholders.named_ports(self._templates) | dict(self.same_ports)
        if self.port:
            ports[""] = self.port
        return ports

    def start(self, plan: NodePlan) -> Start:
        """Return the process to execute for one node, with its placeholders filled in."""
        self._check_config_is_used(plan)
        templates = self.argv_of.get(plan.name, self.argv)
        executable, *arguments = (placeholders.fill(template, plan) for template in templates)
        env = {**self.env, **self.env_of.get(plan.name, {})}
        files = {**self.files, **self.files_of.get(plan.name, {})}
        return Start(
            argv=(self._locate(executable, plan, files), *arguments),
            env=(UNBUFFERED_PYTHON, *placeholders.fill_env(env, plan)),
            inherit_env=self.inherit_env,
            cwd=str(Path(self.cwd).absolute()) if self.cwd else plan.data_dir,
            user=_user_to_become(self.user, plan),
            files=tuple(_with_texts(files, partial(placeholders.fill, plan=plan)).items()),
        )

    def _locate(self, executable: str, plan: NodePlan, files: Mapping[str, str | File]) -> str:
        """Return the path of the executable, which may be one of the files that do not exist yet."""
        path = Path(plan.data_dir, executable)
        name = next((name for name in files if Path(plan.data_dir, name) == path), None)
        if name is None or shutil.which(executable):
            return _find_executable(executable)
        file = as_file(files[name])
        if not file.text.startswith("#!"):
            raise ProgramError(f"files: {name} is the command, so it has to begin with a line like #!/bin/sh")
        if file.mode is not None and not file.mode & stat.S_IXUSR:
            raise ProgramError(f"files: {name} is the command, but its mode {file.mode:#o} is not executable")
        return str(path)

    @property
    def _templates(self) -> list[str]:
        arguments = [argument for argv in (self.argv, *self.argv_of.values()) for argument in argv]
        values = [value for env in (self.env, *self.env_of.values()) for value in env.values()]
        files = [file for files in (self.files, *self.files_of.values()) for file in files.values()]
        return [*arguments, *values, *(as_file(file).text for file in files)]

    @property
    def _placeholders(self) -> set[str]:
        return {placeholder for template in self._templates for placeholder in placeholders.find(template)}

    def _uses(self, *names: str) -> bool:
        return any(placeholders.root(placeholder) in names for placeholder in self._placeholders)

    def _check_main_port(self) -> None:
        if self.port and self.same_ports.get("", self.port) != self.port:
            raise ProgramError(f"port: expected {self.same_ports['']} as in same_ports, got {self.port}")
        name: object = self.unix_socket
        if name is not None and (self.netns or not isinstance(name, str) or not name or "/" in name):
            raise ProgramError(f"unix_socket: expected the name of a file, and netns=False, got {name!r}")

    def _check_config_is_used(self, plan: NodePlan) -> None:
        for key in plan.config:
            if f"config[{key}]" not in self._placeholders:
                raise ProgramError(
                    f"config {key!r} would have no effect: add {{config[{key}]}} to the arguments, "
                    f"environment or files of {self.name}"
                )


def _checked_files(files: Mapping[str, str | File]) -> dict[str, str | File]:
    """Return the files with their literal braces escaped. Raises ProgramError for a bad name."""
    for name in files:
        if Path(name).is_absolute() or ".." in Path(name).parts:
            raise ProgramError(f"files: expected a path inside the node's data_dir, got {name!r}")
    return _with_texts(files, placeholders.escape_literal_braces)


def _with_texts(files: Mapping[str, str | File], change: Callable[[str], str]) -> dict[str, str | File]:
    changed: dict[str, str | File] = {}
    for name, contents in files.items():
        text = change(as_file(contents).text)
        changed[name] = replace(contents, text=text) if isinstance(contents, File) else text
    return changed


def check_env(env: Mapping[str, object]) -> None:
    """Raise ProgramError unless every value is a string with valid placeholders. Its secrets are learned."""
    masking.learn_settings(env)
    masking.learn_tokens(env.values())
    for name, value in env.items():
        if not isinstance(value, str):
            raise ProgramError(f"env[{name!r}]: expected a string, got {value!r}")
        placeholders.check(value)


def _user_to_become(name: str | None, plan: NodePlan) -> str | None:
    """Return the user for a node's process, or None if it stays pytest's, as it must without root."""
    if name is None or os.geteuid() != 0:
        return None
    try:
        account = pwd.getpwnam(name)
    except KeyError:
        raise ProgramError(f'user: this machine has no user {name!r}; create it, or use "nobody"') from None
    if closed := closed_parent(Path(plan.data_dir), account):
        raise ProgramError(
            f"user: {name} cannot reach the data directory of {plan.name}, because {closed} is closed to it; "
            "set TMPDIR to a directory such as /tmp"
        )
    return name


def _find_executable(name: str) -> str:
    """Resolve an executable relative to pytest's working directory, because the node starts elsewhere."""
    path = shutil.which(name)
    if path is not None:
        return str(Path(path).absolute())
    if Path(name).is_file():
        raise ProgramError(f"{name} is not executable: run `chmod +x {name}`")
    searched = f"in {Path.cwd()}" if os.sep in name else "on PATH"
    raise ProgramError(f"there is no executable {name!r} {searched}")


def is_container(runs: object) -> TypeGuard[Container]:
    """Return whether this is a `Container`. Unlike `isinstance`, it does not import that optional part."""
    return getattr(type(runs), "_is_container", False)
