"""Runs unmodified container images as nodes, connected to the same virtual switch as all other nodes.

A small holder container owns each node's network namespace, like the pause container of a Kubernetes pod.
The node's own container joins that namespace, so it has a network from the start and across restarts.
"""

import json
import os
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import ClassVar, NamedTuple
from urllib.parse import quote
from zlib import crc32

import msgspec

from cutheal.harness.machine.clocks.dilation import SHIM_IN_CONTAINER
from cutheal.harness.machine.containers.engine import (
    Engine,
    EngineRefused,
    Image,
    NoContainers,
    find_engine,
    image_of,
)
from cutheal.harness.machine.containers.reaper import disk_mount_point
from cutheal.harness.machine.disks.sync_interception import podman_profile, sync_warning
from cutheal.harness.programs import forms, placeholders
from cutheal.harness.programs.argv import check_argv
from cutheal.harness.programs.container_launch import (
    DEFAULT_CHECK_TIMEOUT_REAL_S,
    ContainerLaunch,
    DiskVolume,
    SimulatedDisk,
)
from cutheal.harness.programs.container_status import (
    CONDITIONS,
    UP,
    ContainerReport,
    ContainerStage,
    Expectations,
    stages_that_end_wait,
)
from cutheal.harness.programs.container_volumes import Volume, with_owner_permissions_for_all
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import ProgramError, Start

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SUPERVISOR = "cutheal.harness.programs.container_supervisor:main"

_HOST_AND_PORT = re.compile(r"[\w.-]+:\d{1,5}")
_MOUNT_TARGET = re.compile(r"(?:^|,)(?:target|destination|dst)=([^,]+)")

_completed_builds: set[tuple[str, ...]] = set()
"""The build commands that have run in this process. An image is built once for all tests."""

_reported_notes: set[str] = set()


class FilePermissions(NamedTuple):
    """The mode and owner of a generated file in a container. None stands for the default owner."""

    mode: int = 0o644
    uid: int | None = None
    gid: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeSettings:
    """The settings of a container that only a compose file can make.

    Args:
        optional_dependencies: The nodes in `Container.after` whose failure does not keep it from starting.
        permissions: The permissions of the entries in `Container.files`, by path.
        check_timeout_real_s: The timeout for one run of the health check.
        notes: Remarks about ignored keys, which are printed once per run.
    """

    optional_dependencies: frozenset[str] = frozenset()
    permissions: Mapping[str, FilePermissions] = field(default_factory=dict)
    check_timeout_real_s: float = DEFAULT_CHECK_TIMEOUT_REAL_S
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Container:
    """Runs each node as a container, as `docker run` would, in its own network namespace.

    Example:
        REDIS = ExternalProgram(Container("redis:7", ["--save", ""]))

    `argv`, `env`, `volumes`, `options` and `files` may contain the placeholders of `Command`.

    Args:
        image: The name of the image. It is pulled if it is not on this machine.
        argv: The arguments after the image: a command, or arguments for the entry point. None passes no
            arguments at all, not even the image's default command.
        env: Environment variables.
        volumes: Volumes in the syntax of `-v`, such as "data:/var/lib/data" or
            "./redis.conf:/etc/redis.conf:ro". Each node gets its own copy of a named volume.
        options: Further arguments of `docker run` before the image, such as `["--user", "999"]`.
        port: The port on which it serves. The default is the lowest TCP port that the image exposes.
        same_ports: Further ports by name, as for `Command`.
        health: The health check that must pass before the node is ready: a list of arguments, or a string
            for the image's shell. The default is the image's `HEALTHCHECK`.
        after: Other nodes that must be "started", "healthy" or "completed" before this one is first started.
        aliases: Further host names that resolve to it.
        hostname: Its own host name. The default is the node's name.
        outside: The servers outside the cluster that it may reach, such as `["pay.example:443"]`, or
            replacements for them: `{"pay.example:443": "localhost:9000"}`. Faults can target each of them.
        restart: The engine's restart policy, as for `--restart`.
        shares_volumes: The names of the volumes that it shares with other nodes that list them too, or True
            for all its named volumes. A shared volume is not on the node's simulated disk.
        build: Arguments of `docker build`, if the image has to be built.
        files: The contents of files to create, by their absolute path in the container.
        shares_image: Whether other services use the same image. If so, it may be a worker that never listens,
            unless it has a `port` or runs the image's default command (possibly with more options).
        on_host_of: The node whose network namespace and address it shares. It cannot be partitioned from
            that node.
        is_awaited: Whether it is an error, rather than a note, if it fails its health check, does not open
            its port, or exits with a nonzero status before it is ready.

    Raises:
        ProgramError: A placeholder is unknown, or a list of arguments was given as a single string.

    """

    image: str
    argv: Sequence[str] | None = ()
    env: Mapping[str, str] = field(default_factory=dict)
    volumes: Sequence[str] = ()
    options: Sequence[str] = ()
    port: int | None = None
    same_ports: Mapping[str, int] = field(default_factory=dict)
    health: Sequence[str] | str | None = None
    after: Mapping[str, str] = field(default_factory=dict)
    aliases: Sequence[str] = ()
    hostname: str = ""
    outside: Mapping[str, str] | Sequence[str] = ()
    restart: str = ""
    shares_volumes: bool | Collection[str] = False
    build: Sequence[str] = ()
    files: Mapping[str, str] = field(default_factory=dict)
    shares_image: bool = False
    on_host_of: str = ""
    is_awaited: bool = True
    _compose: ComposeSettings = field(default_factory=ComposeSettings, kw_only=True, repr=False)

    _is_container: ClassVar[bool] = True  # for `forms.is_container`
    netns: ClassVar[bool] = True
    has_peer_port: ClassVar[bool] = False
    dials_links: ClassVar[bool] = True
    probe_path: ClassVar[None] = None

    def __post_init__(self) -> None:
        for arguments in (self.argv or (), self.volumes, self.options):
            if arguments:
                check_argv(arguments)
            for argument in arguments:
                placeholders.check(argument)
        forms.check_env(self.env)
        files = {path: placeholders.escape_literal_braces(text) for path, text in self.files.items()}
        object.__setattr__(self, "files", files)
        if isinstance(self.shares_volumes, str):
            object.__setattr__(self, "shares_volumes", (self.shares_volumes,))
        for address in (*self.ways_out, *self.ways_out.values()):
            if not _HOST_AND_PORT.fullmatch(address):
                raise ProgramError(f"outside: expected an address such as pay.example:443, got {address!r}")
        for condition in self.after.values():
            if condition not in CONDITIONS:
                raise ProgramError(f"after: expected started, healthy or completed, got {condition!r}")

    @property
    def name(self) -> str:
        """The name that messages use for it."""
        return self.image

    @property
    def ports(self) -> dict[str, int]:
        """Its port numbers by name. The main port has the name "", and 0 means any free port."""
        templates = [*(self.argv or ()), *self.env.values(), *self.files.values(), *self.options]
        ports = placeholders.named_ports(templates) | dict(self.same_ports)
        if self.port is not None:
            ports[""] = self.port
        if "" in ports:
            return ports
        return {"": self._image.port or 0} | ports

    @property
    def ways_out(self) -> Mapping[str, str]:
        """The real address of each outside server, by the address that the container uses for it."""
        if isinstance(self.outside, Mapping):
            return self.outside
        addresses = [self.outside] if isinstance(self.outside, str) else self.outside
        return {address: address for address in addresses}

    @property
    def names_of_container(self) -> tuple[str, ...]:
        """Its host name, followed by its aliases."""
        return (self.hostname, *self.aliases)

    @property
    def health_check(self) -> tuple[str, ...]:
        """The command that checks its health; empty if it has none."""
        if self.health is None:
            return self._image.health_check
        if isinstance(self.health, str) and self.health:
            return (*self._image.shell, self.health)
        return tuple(self.health)

    def prepare(self, tell: Callable[[str], None]) -> None:
        """Pull or build the image if necessary, and report the progress to `tell`.

        Raises:
            NoContainers: The image could not be obtained.
        """
        for note in self._compose.notes:
            if note not in _reported_notes:
                _reported_notes.add(note)
                tell(note)
        engine = find_engine()
        if self.build:
            self._build(engine, tell)
            return
        try:
            image_of(engine, self.image)  # cached, so the engine is asked once for all nodes
        except EngineRefused:
            self._pull(engine, tell)

    def start(self, plan: NodePlan) -> Start:
        """Return the supervisor process that runs the container of one node."""
        engine = find_engine()
        stage_path = Path(plan.stage_path)
        is_first_start = not stage_path.exists()
        previous = ContainerReport.read(stage_path)
        ContainerReport().write(stage_path)

        volumes = self._volumes(plan)
        options, command = self._run_arguments(engine, plan, volumes)
        expected = Expectations(
            port=self.ports[""] or None,
            is_server=self._is_server,
            was_worker=previous.stage in UP and previous.port is None,
            health_check=self.health_check,
            is_required=self.is_awaited,
        )
        has_worked_before = not is_first_start and not previous.has_failed
        launch = ContainerLaunch(
            engine=engine.path,
            name=plan.container,
            host=self.on_host_of or plan.name,
            image=self.image,
            options=tuple(options),
            command=tuple(command),
            stage_path=str(stage_path),
            expected=expected,
            check_timeout_real_s=self._compose.check_timeout_real_s,
            is_first_start=is_first_start,
            must_succeed=expected.is_required or expected.is_server or has_worked_before,
            has_restart_policy=bool(self.restart),
            keeps_stdin_open="--interactive" in self.options,
            workdir=_last_value("--workdir", options) if engine.is_podman else None,
            dependencies=self._dependencies(plan) if is_first_start else {},
            disk=self._disk(plan, volumes) if plan.disk else None,
        )
        return Start(entry=SUPERVISOR, argv=(msgspec.json.encode(launch).decode(),), engine=engine.path)

    @property
    def _image(self) -> Image:
        return image_of(find_engine(), self.image)

    @property
    def _is_server(self) -> bool:
        """Whether it must listen: it declares a port, or runs the server that its image exposes one for."""
        if self.port is not None:
            return True
        if self._image.port is None:
            return False
        may_be_worker = "--entrypoint" in self.options or not self._runs_default_command
        return not (self.shares_image and may_be_worker)

    @property
    def _runs_default_command(self) -> bool:
        """Whether it runs the image's command, possibly with more options or by another path."""
        default = self._image.command
        if not self.argv or not default or self.argv[0].startswith("-"):
            return True
        is_same_executable = Path(self.argv[0]).name == Path(default[0]).name
        return is_same_executable and tuple(self.argv[1 : len(default)]) == default[1:]

    def _build(self, engine: Engine, tell: Callable[[str], None]) -> None:
        command = ("build", "--tag", self.image, *self._platform, *self.build)
        if command in _completed_builds:
            return
        try:
            engine.fetch_image(*command, on_progress=tell)
        except NoContainers as build_error:
            is_generated_name = "/" not in self.image and ":" not in self.image
            if is_generated_name:  # a registry's image of that name would be a stranger's
                raise
            tell(f"{build_error}\npulling the image instead:")
            try:
                self._pull(engine, tell)
            except NoContainers:
                raise build_error from None
        _completed_builds.add(command)

    def _pull(self, engine: Engine, tell: Callable[[str], None]) -> None:
        image = _fully_qualified(self.image) if engine.is_podman else self.image
        engine.fetch_image("pull", *self._platform, image, on_progress=tell)

    @property
    def _platform(self) -> tuple[str, ...]:
        platform = _last_value("--platform", self.options)
        return ("--platform", platform) if platform else ()

    def _dependencies(self, plan: NodePlan) -> dict[str, tuple[ContainerStage, ...]]:
        return {plan.stage_path_of(node): awaited_stages(self, node) for node in self.after}

    def _run_arguments(
        self, engine: Engine, plan: NodePlan, volumes: Sequence[str]
    ) -> tuple[list[str], list[str]]:
        """Return the arguments of `docker run` before the image, and those after it."""
        options = self._runtime_options(engine, plan) + self._file_options(plan)
        for name, value in placeholders.fill_env(self.env, plan):
            options += ["--env", f"{name}={value}"]
        for volume in volumes:
            options += self._on_disk(volume, plan) or ["--volume", self._for_engine(volume, plan)]
        options += [placeholders.fill(option, plan) for option in self.options]

        if self.argv is None:
            # Overriding the entry point, even with itself, is the only way to drop the default command.
            executable, *command = self._image.entrypoint or ("",)
            options += ["--entrypoint", executable]
        else:
            command = [placeholders.fill(argument, plan) for argument in self.argv]
        if plan.own_time:
            return self._with_time_shim(plan, options, command)
        return options, command

    def _with_time_shim(
        self, plan: NodePlan, options: list[str], command: list[str]
    ) -> tuple[list[str], list[str]]:
        """Make the shim that dilates and skews time the entry point, and pass it the original one."""
        shim, clock_settings = plan.own_time
        entrypoint = _last_value("--entrypoint", options)
        if entrypoint is None:
            command = [*self._image.entrypoint, *(command or self._image.command)]
        elif entrypoint:
            command = [entrypoint, *command]
        shim_options = ["--volume", f"{shim}:{SHIM_IN_CONTAINER}:ro", "--entrypoint", SHIM_IN_CONTAINER]
        return [*options, *shim_options], [clock_settings, *command]

    def _runtime_options(self, engine: Engine, plan: NodePlan) -> list[str]:
        holder = f"{plan.container_of(self.on_host_of)}-host" if self.on_host_of else plan.holder
        options = ["--network", f"container:{holder}", "--stop-timeout", "0"]
        options += ["--security-opt", "label=disable"]  # otherwise SELinux denies access to our files
        if engine.is_podman:
            # Docker inherits the host name from the holder, and rejects this option.
            options += ["--hostname", self.hostname or plan.name]
            if plan.disk and not sync_warning(plan.disk_server, is_podman=True):
                profile = Path(f"{plan.data_dir}.seccomp")
                profile.write_text(json.dumps(podman_profile(plan.disk_server)))
                options += ["--security-opt", f"seccomp={profile}"]
        if self.restart:
            options += ["--restart", self.restart]
        return options

    def _file_options(self, plan: NodePlan) -> list[str]:
        """Write the node's generated files, and return the options that mount them."""
        sources = dict(plan.files)
        for target, template in self.files.items():
            source = Path(f"{plan.data_dir}.files", quote(target, safe=""))
            permissions = self._compose.permissions.get(target, FilePermissions())
            _write_file(source, placeholders.fill(template, plan), permissions)
            sources[target] = str(source)
        options = []
        for target, path in sources.items():
            options += ["--volume", f"{path}:{target}:ro"]
        return options

    def _volumes(self, plan: NodePlan) -> list[str]:
        """Return its volumes, including those that only the image declares."""
        volumes = [placeholders.fill(volume, plan) for volume in self.volumes]
        if not plan.disk and _values("--volumes-from", self.options):  # We cannot tell what that mounts.
            return volumes
        targets = [Volume.parse(volume).target for volume in volumes] + _mount_targets(self.options)
        mounted = set(map(Path, targets))
        declared = [target for target in self._image.volumes if Path(target).is_absolute()]
        return volumes + [target for target in declared if Path(target) not in mounted]

    def _is_shared(self, volume: Volume) -> bool:
        if isinstance(self.shares_volumes, Collection):
            return volume.source in self.shares_volumes
        return bool(self.shares_volumes) and volume.source is not None

    def _directory_on_disk(self, volume: Volume) -> str | None:
        """Return the name of a volume's directory on the simulated disk, or None if it is not on it."""
        if volume.is_bind_mount or self._is_shared(volume):
            return None
        mounts = [other for other in map(Volume.parse, self.volumes) if other.source == volume.source]
        is_mounted_twice = volume.source is not None and len(mounts) > 1
        return _flat_name(mounts[0].target if is_mounted_twice else volume.target)

    def _on_disk(self, specification: str, plan: NodePlan) -> list[str] | None:
        """Return the options that mount a volume from the simulated disk, or None if it is not on it."""
        volume = Volume.parse(specification)
        directory = self._directory_on_disk(volume)
        if not plan.disk or directory is None:
            return None
        # If the engine could not see the disk, `--volume` would silently create an ordinary directory.
        mount = f"type=bind,source={disk_mount_point(plan.container)}/{directory},target={volume.target}"
        return ["--mount", f"{mount},readonly" if "ro" in volume.options else mount]

    def _disk(self, plan: NodePlan, specifications: Sequence[str]) -> SimulatedDisk:
        volumes = [
            DiskVolume(
                directory=str(Path(plan.data_dir, directory)),
                target=volume.target,
                copies_image="nocopy" not in volume.options,
            )
            for volume in map(Volume.parse, specifications)
            if (directory := self._directory_on_disk(volume))
        ]
        mount_point = str(disk_mount_point(plan.container))
        return SimulatedDisk(mount_point=mount_point, server=plan.disk_server, volumes=tuple(volumes))

    def _for_engine(self, specification: str, plan: NodePlan) -> str:
        """Make a volume's source an absolute path, or a name with the prefix by which the run removes it."""
        volume = Volume.parse(specification)
        if volume.source is None:  # With a name, it outlives the container when the node is upgraded.
            return str(volume._replace(source=f"{plan.container}.{_anonymous_volume_name(volume.target)}"))
        if not volume.is_bind_mount:
            owner = plan.container_of("all") if self._is_shared(volume) else plan.container
            return str(volume._replace(source=f"{owner}.{volume.source}"))
        path = Path(volume.source).expanduser().absolute()
        with suppress(OSError):  # the engine then reports the missing directory
            if find_engine().is_podman and not path.exists():  # Docker creates it itself
                path.mkdir(parents=True)
        return str(volume._replace(source=str(path)))


def awaited_stages(container: Container, dependency: str) -> tuple[ContainerStage, ...]:
    """Return the stages of a dependency that let a container start."""
    is_required = dependency not in container._compose.optional_dependencies  # noqa: SLF001 - same module
    return stages_that_end_wait(ContainerStage(container.after[dependency]), is_required=is_required)


def private_volumes(container: Container, plan: NodePlan) -> dict[str, str]:
    """Return the volumes that belong to one node, by the place where their data is stored."""
    volumes = {}
    for specification in container._volumes(plan):  # noqa: SLF001 - same module
        volume = Volume.parse(specification)
        directory = container._directory_on_disk(volume)  # noqa: SLF001
        if directory is not None:
            name = volume.source or _anonymous_volume_name(volume.target)
            volumes[directory if plan.disk else name] = specification
    return volumes


def _anonymous_volume_name(target: str) -> str:
    """Return a name that depends only on a volume's path. Engines allow few characters in a name."""
    return f"anonymous-{crc32(str(Path(target)).encode()):08x}"


def _flat_name(path: str) -> str:
    return path.strip("/").replace("/", ".")


def _write_file(path: Path, text: str, permissions: FilePermissions) -> None:
    path.parent.mkdir(exist_ok=True)
    path.unlink(missing_ok=True)  # the copy from the previous start may be read-only
    path.write_text(text, encoding="utf-8")
    mode, uid, gid = permissions
    if os.geteuid() == 0:
        os.chown(path, uid or 0, gid or 0)
    elif uid or gid:
        mode = with_owner_permissions_for_all(mode)
    path.chmod(mode)


def _values(option: str, arguments: Sequence[str]) -> list[str]:
    """Return all values of an option in order, whether written as `--option value` or `--option=value`."""
    values = []
    for argument, following in pairwise([*arguments, ""]):
        if argument == option:
            values.append(following)
        elif argument.startswith(f"{option}="):
            values.append(argument.partition("=")[2])
    return values


def _last_value(option: str, arguments: Sequence[str]) -> str | None:
    values = _values(option, arguments)
    return values[-1] if values else None


def _mount_targets(options: Sequence[str]) -> list[str]:
    """Return the paths at which options of `docker run` mount something."""
    targets = [tmpfs.partition(":")[0] for tmpfs in _values("--tmpfs", options)]
    targets += [target for mount in _values("--mount", options) for target in _MOUNT_TARGET.findall(mount)]
    volumes = _values("--volume", options) + _values("-v", options)
    return targets + [Volume.parse(volume).target for volume in volumes]


def _fully_qualified(image: str) -> str:
    """Add Docker's default registry to the name of an image, because Podman may have no default."""
    first, _, rest = image.partition("/")
    has_registry = bool(rest) and (first == "localhost" or "." in first or ":" in first)
    if has_registry:
        return image
    return f"docker.io/{image}" if rest else f"docker.io/library/{image}"
