"""Translates one service of a normalized compose file to a `Container` for each of its replicas.

As in Docker Compose, a container is also reachable under a name such as `shop-web-1`, and a health check that
is written as a string runs in the image's `SHELL`. So does `Container(health="pg_isready || exit 1")`.
"""

import re
import warnings
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from cutheal.harness.machine.containers.engine import HOST_MACHINE_NAMES
from cutheal.harness.programs import compose_keys
from cutheal.harness.programs.compose_keys import flags_for
from cutheal.harness.programs.compose_mounts import Mounts
from cutheal.harness.programs.compose_project import Project, Section, section
from cutheal.harness.programs.container_launch import DEFAULT_CHECK_TIMEOUT_REAL_S
from cutheal.harness.programs.container_status import ContainerStage
from cutheal.harness.programs.containers import ComposeSettings, Container
from cutheal.harness.programs.placeholders import escape

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CONDITIONS = {
    "service_started": ContainerStage.STARTED,
    "service_healthy": ContainerStage.HEALTHY,
    "service_completed_successfully": ContainerStage.COMPLETED,
}

_DURATION_PART = re.compile(r"([\d.]+)(h|ms|m|s)")
_SECONDS_PER_UNIT = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_SECCOMP_PROFILE = re.compile(r"seccomp[=:](?!unconfined$|builtin$)(.+)")


def containers_of(project: Project, service: str) -> dict[str, Container]:
    """Return the containers of a service by node name.

    Raises:
        ProgramError: The service uses a key that is not supported.
    """
    container = _Service(project, service).container()
    if project.services[service].get("container_name"):
        return dict.fromkeys(project.nodes[service], container)
    # Docker's DNS also resolves the name that Compose gives to each container.
    return {
        node: replace(container, aliases=(*container.aliases, f"{project.name}-{service}-{number}"))
        for number, node in enumerate(project.nodes[service], start=1)
    }


class _Service:
    def __init__(self, project: Project, name: str) -> None:
        self._project = project
        self._name = name
        self._settings = project.services[name]

    def container(self) -> Container:
        settings = self._settings
        self._check_keys()
        self._check_addresses()
        mounts = Mounts(self._project, self._name)
        environment = section(settings, "environment")
        dependencies = self._dependencies()
        return Container(
            image=settings.get("image") or f"{self._project.name}-{self._name}",
            argv=self._argv(),
            env={name: escape(value) for name, value in environment.items() if value is not None},
            volumes=[escape(volume) for volume in mounts.volumes],
            shares_volumes=mounts.shared_volumes,
            files={path: escape(text) for path, text in mounts.files.items()},
            options=[escape(option) for option in (*self._options(), *mounts.tmpfs_options)],
            port=self._port(),
            health=self._health_check(),
            after={node: self._condition(dependency) for node, dependency in dependencies.items()},
            aliases=tuple(dict.fromkeys(self._aliases())),
            hostname=settings.get("hostname") or "",
            restart=self._restart_policy() or "",
            build=self._build_arguments(),
            shares_image=True,
            on_host_of=self._network_owner() or "",
            is_awaited=self._project.is_required(self._name),
            _compose=ComposeSettings(
                optional_dependencies=frozenset(
                    node for node, dependency in dependencies.items() if not dependency.get("required", True)
                ),
                permissions=mounts.permissions,
                check_timeout_real_s=self._check_timeout_real_s(),
                notes=self._notes([*compose_keys.ignored_keys(settings), *mounts.ignored_keys]),
            ),
        )

    def _error(self, key: str, reason: str) -> Exception:
        return self._project.error(self._name, key, reason)

    def _notes(self, ignored_keys: list[str]) -> tuple[str, ...]:
        if not ignored_keys:
            return ()
        return (f"{self._project.file}: services.{self._name}: cutheal ignores {', '.join(ignored_keys)}",)

    def _check_keys(self) -> None:
        for key in compose_keys.unsupported_keys(self._settings):
            if key.startswith("build."):
                raise self._error(key, "this key is not supported; build the image yourself and set `image`")
            raise self._error(key, "this key is not supported")
        if section(self._settings, "deploy", "resources", "reservations").get("devices"):
            key = f"services.{self._name}.deploy.resources.reservations.devices"
            warnings.warn(f"{self._project.file}: {key}: the container gets no such device", stacklevel=2)

    def _check_addresses(self) -> None:
        """Refuse IP addresses that would not lead where the file expects."""
        for entry in self._settings.get("extra_hosts") or ():
            name = re.split("[=:]", entry)[0]
            if name not in HOST_MACHINE_NAMES:
                reason = "services cannot reach addresses outside the cluster; use outside= instead"
                raise self._error(f"extra_hosts.{name}", reason)
        for network in section(self._settings, "networks"):
            for key in ("ipv4_address", "ipv6_address"):
                address = section(self._settings, "networks", network).get(key)
                if address and self._project.mentions(address):
                    reason = f"each cluster gets new addresses, so use a host name instead of {address}"
                    raise self._error(f"networks.{network}", reason)

    def _network_owner(self) -> str | None:
        """Return the node whose network namespace the service joins."""
        network_mode = self._settings.get("network_mode") or "default"
        if network_mode in ("default", "bridge"):
            return None
        kind, _, service = network_mode.partition(":")
        if kind != "service":
            raise self._error("network_mode", f"expected bridge or service:NAME, got {network_mode}")
        if not self._project.nodes.get(service):
            raise self._error("network_mode", f"the service {service} is not started")
        return self._project.nodes[service][0]

    def _argv(self) -> list[str] | None:
        entrypoint, command = self._settings.get("entrypoint"), self._settings.get("command")
        if command == [] and entrypoint is None:
            return None
        # `--entrypoint` takes only the executable, so its arguments go before the command.
        entrypoint_arguments = entrypoint[1:] if entrypoint else []
        return [escape(argument) for argument in (*entrypoint_arguments, *(command or ()))]

    def _options(self) -> list[str]:
        settings = self._settings
        options = flags_for(settings, compose_keys.RUN_FLAGS)
        options += flags_for(section(settings, "deploy", "resources", "limits"), compose_keys.LIMIT_FLAGS)
        for name, limit in section(settings, "ulimits").items():
            options += ["--ulimit", f"{name}={_ulimit(limit)}"]
        for device in settings.get("devices") or ():
            options += ["--device", _device(device)]
        for option in settings.get("security_opt") or ():
            profile = _SECCOMP_PROFILE.fullmatch(option)  # its path starts at the compose file
            options += [
                "--security-opt",
                f"seccomp={self._project.directory / profile[1]}" if profile else option,
            ]
        for name, value in section(settings, "environment").items():
            if value is None:
                options += ["--env", name]  # removes the variable if the image sets it
        entrypoint = settings.get("entrypoint")
        if entrypoint is not None:
            options += ["--entrypoint", entrypoint[0] if entrypoint else ""]
        return options

    def _aliases(self) -> Iterator[str]:
        """Yield its host names. All nodes share one hosts file, so those from `links` resolve everywhere."""
        yield self._name
        yield from filter(None, (self._settings.get("container_name"), self._settings.get("hostname")))
        for network in section(self._settings, "networks"):
            yield from section(self._settings, "networks", network).get("aliases") or ()
        yield from self._project.link_aliases(self._name)

    def _port(self) -> int | None:
        """Return the first TCP port that it publishes or exposes, or None to use the image's."""
        if self._project.hosts_other_services(self._name):
            return None  # it publishes their ports too
        for port in self._settings.get("ports") or ():
            if port.get("target") and (port.get("protocol") or "tcp").lower() == "tcp":
                return int(port["target"])
        for exposed in self._settings.get("expose") or ():
            port_range, _, protocol = str(exposed).partition("/")
            first = port_range.partition("-")[0]
            if not first.isdecimal():
                raise self._error("expose", f"expected a port such as 8080 or 53/udp, got {exposed!r}")
            if protocol.lower() in ("", "tcp"):
                return int(first)
        return None

    def _health_check(self) -> tuple[str, ...] | str | None:
        """Return the value for `Container.health`."""
        check = section(self._settings, "healthcheck")
        if check.get("disable"):
            return ()
        if not check.get("test"):
            return None
        kind, *arguments = check["test"]
        if kind == "CMD-SHELL":
            return " ".join(arguments[:1])  # a shell does not execute further arguments
        return tuple(arguments) if kind == "CMD" else ()

    def _check_timeout_real_s(self) -> float:
        """Return the check's timeout. A short one is extended, because all services start at once."""
        parts = _DURATION_PART.findall(str(section(self._settings, "healthcheck").get("timeout", "")))
        timeout_s = sum(float(number) * _SECONDS_PER_UNIT[unit] for number, unit in parts)
        return max(timeout_s, DEFAULT_CHECK_TIMEOUT_REAL_S)

    def _dependencies(self) -> dict[str, Section]:
        """Return the entries of `depends_on` by node name, without the services that are not started."""
        return {
            node: section(self._settings, "depends_on", service)
            for service in section(self._settings, "depends_on")
            for node in self._project.nodes.get(service, ())
        }

    def _condition(self, dependency: Section) -> ContainerStage:
        condition = dependency.get("condition", "service_started")
        if condition not in CONDITIONS:
            raise self._error("depends_on", f"expected one of {', '.join(CONDITIONS)}, got {condition!r}")
        return CONDITIONS[condition]

    def _restart_policy(self) -> str | None:
        """Return the value for `--restart`."""
        policy = section(self._settings, "deploy", "restart_policy")
        default = "any" if policy else "no"
        condition = str(policy.get("condition") or self._settings.get("restart") or default)
        if condition in ("no", "none"):
            return None
        if attempts := policy.get("max_attempts"):
            return f"on-failure:{attempts}"  # the only policy for which engines count attempts
        return "always" if condition == "any" else condition

    def _build_arguments(self) -> tuple[str, ...]:
        """Return the arguments of `docker build`; they are empty if the image is not built."""
        build, image = section(self._settings, "build"), self._settings.get("image")
        if not build and image:
            build = self._project.build_of_image(image)
        if not build:
            return ()
        context = build.get("context") or str(self._project.directory)
        dockerfile = build.get("dockerfile") or "Dockerfile"
        is_local = Path(context).is_absolute()  # otherwise it is a URL
        arguments = ["--file", str(Path(context, dockerfile)) if is_local else dockerfile]
        arguments += flags_for(build, compose_keys.BUILD_FLAGS)
        for name, value in section(build, "args").items():
            arguments += ["--build-arg", name if value is None else f"{name}={value}"]
        return (*arguments, context)


def _ulimit(limit: Section | int) -> str:
    if isinstance(limit, int):
        return str(limit)
    return f"{limit.get('soft', 0)}:{limit.get('hard', 0)}"


def _device(device: Section | str) -> str:
    if isinstance(device, str):  # older versions of Compose keep the short form
        return device
    source: str = device["source"]
    if not source.startswith("/"):  # a CDI name, such as nvidia.com/gpu=all
        return source
    return f"{source}:{device.get('target') or source}:{device.get('permissions') or 'rwm'}"
