"""Uses the services of a compose file as the nodes of a cluster, each in its own container.

cutheal does not parse the YAML. It runs `docker compose config`, so variables, override files, profiles,
`env_file` and `extends` mean exactly what they mean in Docker Compose. `compose_service` then translates each
service of the normalized result to a `Container`.
"""

import json
import os
import re
import shutil
import subprocess
import warnings
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache, cached_property
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from cutheal.files.text_files import MAX_SIZE_MIB, MIB, UnreadableFile, check_json_limits
from cutheal.harness.machine.containers.engine import NoContainers, run_captured
from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.harness.programs.compose_project import Project
from cutheal.harness.programs.compose_service import containers_of
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.protocol import Program, ProgramError
from cutheal.output.excerpt import excerpt

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

TOOLS = (("docker", "compose"), ("docker-compose",), ("podman", "compose"))
"""The commands that can read compose files, in order of preference."""

INSTALL_ADVICE = (
    "install Docker Compose 2 or later, which works without Docker: the package is docker-compose-v2 on "
    "Ubuntu, docker-compose on Debian 13 and conda-forge, and docker-compose-plugin in Docker's repository"
)

MAX_FILE_MIB = 16
READ_TIMEOUT_REAL_S = 60.0
BOOT_REAL_S = 300.0
"""The time that a service may take to become ready. Databases initialize their files on the first start."""

_OUTDATED_TOOL = re.compile(r"docker-compose version:? 1\.[\w.]+|podman-compose version:? [\w.]+")
"""Matches the version output of tools that lack `config --format json`."""

_UNSET_VARIABLE = re.compile(r'The \\?"(\w+)\\?" variable is not set')
"""Matches the warning that Compose prints before it substitutes an empty string."""


class Compose(Mapping[str, Program]):
    """The services of a compose file, as a mapping from node names to programs.

    Example:
        @pytest.mark.cluster(nodes=Compose("compose.yaml"))
        def test_api_survives_losing_its_database(cluster):
            with cluster.partition(["api", "worker"], ["db"]):
                ...

    A cluster can have up to 50 services, counting each replica. The files are read on first use.

    Args:
        files: The compose files, as for `-f`. Relative paths start at pytest's working directory.
        profiles: The profiles whose services are started too.
        outside: The servers outside the cluster that services may reach, such as `["pay.example:443"]`. See
            `Container`.

    Raises:
        ProgramError: A file is missing or invalid, or uses a key that is not supported.
        NoContainers: Docker Compose is not installed.

    """

    def __init__(
        self,
        *files: str | Path,
        profiles: Sequence[str] = (),
        outside: Mapping[str, str] | Sequence[str] = (),
    ) -> None:
        if not files or not all(isinstance(file, str | Path) for file in files):
            raise ProgramError(f'expected the path of a file, such as Compose("compose.yaml"), got {files!r}')
        self.files = tuple(map(Path, files))
        self.profiles = (profiles,) if isinstance(profiles, str) else tuple(profiles)
        self.outside = outside

    def __repr__(self) -> str:
        return f"Compose({', '.join(repr(str(file)) for file in self.files)})"

    def __getitem__(self, name: str) -> Program:
        return self._programs[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._programs)

    def __len__(self) -> int:
        return len(self._programs)

    @cached_property
    def _programs(self) -> dict[str, Program]:
        project = Project(self.files[0], self._normalize())
        if unknown := set(self.profiles) - project.profiles - {"*"}:
            raise ProgramError(f"{self.files[0]}: no service has the profile {min(unknown)!r}")
        programs: dict[str, Program] = {}
        for service in project.services:
            for node, container in containers_of(project, service).items():
                programs[node] = ExternalProgram(
                    replace(container, outside=self.outside), name=service, boot_real_s=BOOT_REAL_S
                )
        return programs

    def _normalize(self) -> dict[str, Any]:
        """Return the files as Docker Compose has merged and normalized them."""
        self._check_files()
        label = ", ".join(map(str, self.files))
        command = [*find_tool()]
        for file in self.files:
            command += ["-f", str(file)]
        for profile in self.profiles:
            command += ["--profile", profile]
        status, output, log = _run_tool([*command, "config", "--format", "json"], label)

        advice = self._advice_on_unset_variables(log)
        if status:
            error_lines = [line for line in log.splitlines() if "level=warning" not in line]
            error = excerpt(" ".join(" ".join(error_lines).split()))
            raise ProgramError(f"{label}: {error}; {advice}" if advice else f"{label}: {error}")
        if advice:
            warnings.warn(f"{self.files[0]}: {advice}; an empty string is used meanwhile", stacklevel=2)
        try:
            check_json_limits(output, label)
            document: dict[str, Any] = json.loads(output.replace("$$", "$"))  # Compose escapes each `$`
        except UnreadableFile as error:
            raise ProgramError(str(error)) from None
        except ValueError as error:
            raise ProgramError(f"{label}: `{command[0]} config` did not print JSON: {error}") from None
        return document

    def _check_files(self) -> None:
        if missing := [str(file.absolute()) for file in self.files if not file.exists()]:
            raise ProgramError(
                f"the compose file {', '.join(missing)} does not exist; relative paths start at the working "
                "directory, so use Path(__file__).parent for a file beside the test"
            )
        for file in self.files:
            if file.stat().st_size > MAX_FILE_MIB * MIB:
                raise ProgramError(f"{file} is larger than the limit of {MAX_FILE_MIB} MiB")

    def _advice_on_unset_variables(self, log: str) -> str | None:
        names = sorted(set(_UNSET_VARIABLE.findall(log)))
        if not names:
            return None
        env_file = self.files[0].absolute().parent / ".env"
        return f"variables are not set: {', '.join(names)}; export them, or add them to {env_file}"


def _run_tool(command: Sequence[str], label: str) -> tuple[int, str, str]:
    """Return the exit status, stdout and stderr of Docker Compose."""
    # YAML aliases can expand a small file enormously, so the output's size is checked before it is read.
    with TemporaryFile() as output:
        try:
            finished = subprocess.run(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.PIPE,
                timeout=READ_TIMEOUT_REAL_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise ProgramError(
                f"{label}: Compose did not finish reading in {READ_TIMEOUT_REAL_S:g} s"
            ) from None
        if output.seek(0, os.SEEK_END) > MAX_SIZE_MIB * MIB:
            raise ProgramError(f"{label} expands to more than the limit of {MAX_SIZE_MIB} MiB")
        output.seek(0)
        text = output.read().decode(errors="replace")
    return finished.returncode, text, finished.stderr.decode(errors="replace")


@cache
def find_tool() -> tuple[str, ...]:
    """Return the command that reads compose files on this machine.

    Raises:
        NoContainers: None is installed, or it is too old.
    """
    if problem := why_linux_is_needed("a Compose file"):
        raise NoContainers(problem, is_installed=False)
    outdated = []
    for command in TOOLS:
        if not shutil.which(command[0]):
            continue
        version = run_captured([*command, "version"])
        if match := _OUTDATED_TOOL.search(version.stdout + version.stderr):
            outdated.append(f"`{' '.join(command)}` is {match[0]}, which lacks `config --format json`")
        elif version.returncode == 0:
            return command
    raise NoContainers(f"cannot read compose files: {'; '.join([*outdated[:1], INSTALL_ADVICE])}")
