"""Which users of the machine may connect to cutheal's listeners, and the record of those that were refused.

Root and the user who runs cutheal always may. So may the accounts that this user has named, the users as whom
its nodes run, and the subordinate user IDs of its rootless containers.
"""

import os
import pwd
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cutheal.harness.machine.kernel import linux
from cutheal.outcomes.verdicts import Case, Observation

LAUNCHER_MODULE = "cutheal.harness.machine.launcher.launcher"

UID_MAX = 2**32 - 2

_REFUSAL_PREFIX = "refused-user-"
"""A refusal is the name of an empty file, so that a reader never meets half of one."""
_UNIDENTIFIED = "unidentified"


class Admission(NamedTuple):
    """What the listeners of one process need to know about their run.

    Args:
        named: The accounts that the user has allowed.
        launchers: Returns the pids of the launchers that start the nodes.
        directory: Where refusals are recorded for `take_refusals`. With None, they are not.
    """

    named: tuple[int, ...] = ()
    launchers: Callable[[], Collection[int]] = tuple
    directory: Path | None = None

    def node_pids(self) -> list[int]:
        """Return the processes of the run's clusters. Those that a test starts itself are left out."""
        return linux.with_descendants(self.launchers())

    def record_refusal(self, user: int | None) -> None:
        """Record that a user, or a caller without a known user, was refused. Each is listed once."""
        if self.directory is None:
            return
        entry = _UNIDENTIFIED if user is None else str(user)
        with suppress(OSError):
            (self.directory / f"{_REFUSAL_PREFIX}{entry}").touch()


def launchers_of(pytest_pid: int) -> list[int]:
    """Return the pids of the launchers that a process has started."""
    return [pid for pid in linux.children(pytest_pid) if LAUNCHER_MODULE in linux.command_line(pid)]


def take_refusals(directory: Path) -> list[Observation]:
    """Observe each user who was refused since the last call, by the processes that record in a directory."""
    observations = []
    for path in sorted(directory.glob(f"{_REFUSAL_PREFIX}*")):
        path.unlink(missing_ok=True)
        entry = path.name.removeprefix(_REFUSAL_PREFIX)
        observations.append(Observation(Case.DETAIL, _describe_refusal(entry)))
    return observations


def parse_users(text: str) -> tuple[int, ...]:
    """Return the user IDs for a list of names and numbers, such as "www-data,1001". Raises ValueError."""
    return tuple(map(_parse_user, text.replace(",", " ").split()))


def subordinate_ids(user: int, table: Path = Path("/etc/subuid")) -> list[range]:
    """Return the IDs that only this user can take on, as its rootless containers do."""
    ranges = []
    with suppress(OSError):
        owners = (str(user), _name_of(user))
        for line in table.read_text(encoding="utf-8", errors="replace").splitlines():
            with suppress(ValueError):  # a comment
                owner, first, count = line.split(":")
                if owner in owners:
                    ranges.append(range(int(first), int(first) + int(count)))
    return ranges


def id_of_unmapped_users() -> int | None:
    """Return the one ID under which this user namespace shows all users that it lacks, if it lacks any."""
    with suppress(OSError):  # The kernel has no user namespaces.
        sizes = Path("/proc/self/uid_map").read_text(encoding="ascii").split()[2::3]
        if sum(map(int, sizes)) <= UID_MAX:
            return int(Path("/proc/sys/kernel/overflowuid").read_text(encoding="ascii"))
    return None


def user_of_process(pid: int) -> int | None:
    """Return the effective user ID of a process, or None if it has exited."""
    try:
        return os.stat(f"/proc/{pid}").st_uid  # noqa: PTH116 - a hot path, where pathlib is five times slower
    except OSError:
        return None


def _parse_user(word: str) -> int:
    if word.isascii() and word.isdecimal() and int(word) <= UID_MAX:
        return int(word)
    try:
        return pwd.getpwnam(word).pw_uid
    except KeyError:
        raise ValueError(f"expected the name or the ID of a user of this machine, got {word!r}") from None


def _name_of(user: int) -> str:
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return str(user)


def _describe_refusal(entry: str) -> str:
    if entry == _UNIDENTIFIED:
        return (
            "refused a client whose user was unknown, probably because it had already closed its connection; "
            "if that client is yours, make it wait for a response, or for the server's close"
        )
    name = _name_of(int(entry))
    return f"refused connections from the user {name}; to allow them, pass --cutheal-allow-users={name}"
