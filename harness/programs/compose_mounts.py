"""Translates the `volumes`, `configs` and `secrets` of a compose service.

A config or secret with `content` or `environment` gets its `mode` (0444 by default), `uid` and `gid`. One
with `file` is bind-mounted as it is, as in Docker Compose, and those three keys are ignored with a note.
"""

import os
import warnings
from pathlib import Path, PurePosixPath

from cutheal.harness.programs.compose_project import Project, Section, section
from cutheal.harness.programs.container_volumes import Volume
from cutheal.harness.programs.containers import FilePermissions

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

DEFAULT_FILE_MODE = 0o444
"""The mode that the Compose specification gives to configs and secrets."""

_DEFAULT_DIRECTORIES = {"configs": "/", "secrets": "/run/secrets"}


class Mounts:
    """Everything that one service mounts, in the terms of `Container`.

    Raises:
        ProgramError: A mount is not supported.
    """

    def __init__(self, project: Project, service: str) -> None:
        self._project = project
        self._service = service
        self.volumes: list[Volume] = []
        self.tmpfs_options: list[str] = []
        self.files: dict[str, str] = {}
        self.permissions: dict[str, FilePermissions] = {}
        self.ignored_keys: list[str] = []

        settings = project.services[service]
        for index, mount in enumerate(settings.get("volumes") or ()):
            self._add_mount(index, mount)
        for kind in _DEFAULT_DIRECTORIES:
            for reference in settings.get(kind) or ():
                self._add_file(kind, {"source": reference} if isinstance(reference, str) else reference)

    @property
    def shared_volumes(self) -> tuple[str, ...]:
        """The names of its volumes that another node mounts too."""
        return tuple(
            sorted(self._project.shared_volumes.intersection(volume.source for volume in self.volumes))
        )

    def _error(self, key: str, reason: str) -> Exception:
        return self._project.error(self._service, key, reason)

    def _add_mount(self, index: int, mount: Section) -> None:
        kind, target = mount.get("type"), mount.get("target")
        if not target:
            raise self._error(f"volumes.{index}", "the mount has no target")
        if kind == "tmpfs":
            self._add_tmpfs(mount)
        elif kind == "bind":
            self._add_bind_mount(index, mount)
        elif kind != "volume":
            raise self._error("volumes", f"{target} has the type {kind}; expected bind, volume or tmpfs")
        elif section(mount, "volume").get("subpath"):
            raise self._error("volumes", f"{target} uses subpath, which is not supported")
        elif mount.get("source"):
            self._add_named_volume(mount)
        else:
            # `--volume` takes options only after a source, so such an anonymous volume needs a name.
            options = _volume_options(mount)
            self._add(f"anonymous.{index}" if options else None, target, options)

    def _add(self, source: str | None, target: str, options: list[str]) -> None:
        for path in (source or "", target):
            if ":" in path:
                raise self._error("volumes", f"cannot mount {path!r}, because the path contains a colon")
        self.volumes.append(Volume(source, target, tuple(options)))

    def _add_bind_mount(self, index: int, mount: Section) -> None:
        bind, source = section(mount, "bind"), mount.get("source")
        if not source:
            raise self._error(f"volumes.{index}", "the bind mount has no source")
        if bind.get("create_host_path") is False and not Path(source).exists():
            raise self._error(f"volumes.{index}", f"{source} does not exist, and create_host_path is false")
        options = _access_options(mount)
        if bind.get("propagation"):
            options.append(bind["propagation"])
        self._add(source, mount["target"], options)

    def _add_named_volume(self, mount: Section) -> None:
        key, target = mount["source"], mount["target"]
        name = self._project.volume_name(key)
        definition = section(self._project.document, "volumes", key)
        driver_options = section(definition, "driver_opts")
        mount_options = [option for option in str(driver_options.get("o", "")).split(",") if option]
        if driver_options.get("type") == "tmpfs":
            options = tuple(mount_options + _access_options(mount))
            self.tmpfs_options += ["--tmpfs", str(Volume(None, target, options))]
            if name in self._project.shared_volumes:
                self.ignored_keys.append(f"the sharing of the tmpfs volume {key}")
        elif "bind" in mount_options and driver_options.get("device"):
            self._add(str(self._project.directory / driver_options["device"]), target, _access_options(mount))
        elif driver_options:
            raise self._error(
                "volumes", f"the driver_opts of {key} are not supported; expected tmpfs or bind"
            )
        else:
            if definition.get("external"):
                warnings.warn(
                    f"{self._project.file}: volumes.{key} is external, but starts empty", stacklevel=2
                )
            if definition.get("driver", "local") != "local":
                self.ignored_keys.append(f"the driver of the volume {key}")
            self._add(name, target, _volume_options(mount))

    def _add_tmpfs(self, mount: Section) -> None:
        settings = section(mount, "tmpfs")
        fields = ["type=tmpfs", f"target={mount['target']}"]
        if settings.get("size"):
            fields.append(f"tmpfs-size={settings['size']}")
        if settings.get("mode"):
            fields.append(f"tmpfs-mode={_mode(settings['mode']):o}")
        if mount.get("read_only"):
            fields.append("readonly")
        self.tmpfs_options += ["--mount", ",".join(fields)]

    def _add_file(self, kind: str, reference: Section) -> None:
        """Add a config or a secret."""
        name = reference["source"]
        key = f"{kind}.{name}"
        definition = section(self._project.document, kind, name)
        target = str(PurePosixPath(_DEFAULT_DIRECTORIES[kind], reference.get("target") or name))
        if definition.get("external"):
            raise self._error(key, "it is external; expected one with file, content or environment")
        self.ignored_keys += [
            f"{key}.{field}" for field in ("driver", "template_driver") if field in definition
        ]
        if definition.get("file"):
            # Docker Compose bind-mounts the file as it is, too.
            self.ignored_keys += [f"{key}.{field}" for field in ("mode", "uid", "gid") if field in reference]
            self._add(definition["file"], target, ["ro"])
            return
        self.files[target] = self._content(key, definition)
        self.permissions[target] = FilePermissions(
            mode=_mode(reference.get("mode", DEFAULT_FILE_MODE)),
            uid=self._numeric_id(f"{key}.uid", reference.get("uid")),
            gid=self._numeric_id(f"{key}.gid", reference.get("gid")),
        )

    def _content(self, key: str, definition: Section) -> str:
        variable = definition.get("environment")
        if not variable or "content" in definition:
            return str(definition.get("content", ""))
        if variable not in os.environ:
            raise self._error(key, f"its content comes from the variable {variable}; export it")
        return os.environ[variable]

    def _numeric_id(self, key: str, value: str | None) -> int | None:
        if not value:
            return None
        if not str(value).isdecimal():
            raise self._error(key, f"expected a number, got {value!r}")
        return int(value)


def _access_options(mount: Section) -> list[str]:
    return ["ro"] if mount.get("read_only") else []


def _volume_options(mount: Section) -> list[str]:
    options = _access_options(mount)
    if section(mount, "volume").get("nocopy"):
        options.append("nocopy")
    return options


def _mode(value: int | str) -> int:
    """Return a file mode, which newer versions of Compose print as an octal string."""
    return int(value, 8) if isinstance(value, str) else value
