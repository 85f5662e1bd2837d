"""Reads and writes a bundle's `schedule.json`, which records a failed test and the faults that it ran under.

The file holds everything that is needed to rerun the test from any directory: where pytest was started, its
arguments, and the schedule of each `cluster.nemesis()` block. Only its secrets are in another file.

`ReplayCase` describes the fields. In `blocks`, only the triggers that did not fire keep `optional`. An entry
of `earlier` has `blocks`, `client_seed` and `restored`, as `EarlierRun` describes. An entry of `starts` has
these:

- `index` and `at_s`: The fault's position in its schedule, and its actual start time.
- `leader`: The leader at that time, if known.
- `group`: The nodes among which the leader was sought. It is omitted if those were all nodes.
- `roles`: The nodes for each role that the fault names, as in `{"leader": ["s2"]}`.
- `node`: For an `on-log` fault, the node that logged the line.
"""

import json
import os
from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path
from typing import Any, Self

import msgspec

from cutheal.files import bundle_files
from cutheal.files.text_files import UnreadableFile, read_json_text
from cutheal.harness.cluster.reuse.age import ClusterAge, EarlierRun, age_or_none
from cutheal.harness.faults import schedule
from cutheal.harness.faults.roles import FaultStart
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.search.failure_signature import FailureSignature
from cutheal.harness.search.replay_secrets import SECRETS_FILE, ReplaySecrets
from cutheal.outcomes.errors import CuthealError
from cutheal.output.masking import MASK, masked_data

SCHEDULE_FILE = "schedule.json"

MAX_SPEED = 20
"""This is the same limit as for the `speed=` of a cluster."""

FINGERPRINT_DIGITS = 12


class InvalidBundle(CuthealError, ValueError):
    """A path is not a bundle that can be replayed or minimized. The message says why, in one line."""


class ReplayCase(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A failed test and its faults. Where the JSON name of a field differs, it is pinned below.

    Args:
        test: The test's pytest node ID.
        arguments: The pytest arguments that run only this test, with the same random seeds.
        directory: The directory in which pytest was started.
        reason: The key of the failure's signature. See `FailureSignature`.
        message: The error's type and first line. Early releases did not record it.
        time_scale: The cluster's wall-clock seconds per scaled second. Early releases did not record it.
        blocks: The schedule of each `cluster.nemesis()` block, in the order in which the blocks began. Times
            are relative to the start of the block. `cutheal replay` plays these, and users may edit them.
        starts: For each block, when each fault began, which node led then, and which nodes its roles stood
            for. A replay does not use this: it resolves the roles again.
        rounds: For each block, the number of iterations of its loop.
        applied: For each cluster, all faults that were injected, by a nemesis or by direct calls. Times are
            relative to the start of the cluster.
        client_seed: A seed for the clients' operations, which is combined with that of their plan unless
            it is 0.
        earlier: The runs that a search had already made on the same cluster, oldest first. `cutheal replay`
            ages a new cluster with them before it plays `blocks`.
        speed: The factor by which a search had accelerated the cluster.
        deterministic_seed: The kernel's seed, if the test failed in a deterministic run.
        fingerprint: A hash of the logs, histories and outcome of that deterministic run.
        masked: The strings that have `***` in place of a secret. After `read`, only the lacking ones.

    """

    test: str
    arguments: tuple[str, ...]
    directory: str = msgspec.field(name="folder")
    reason: str = ""
    message: str = ""
    time_scale: float | None = None
    blocks: tuple[Schedule, ...] = ()
    starts: tuple[tuple[FaultStart, ...], ...] = ()
    rounds: tuple[int, ...] = ()
    applied: tuple[Schedule, ...] = msgspec.field(default=(), name="done")
    client_seed: int = 0
    earlier: tuple[EarlierRun, ...] = ()
    speed: float = 1.0
    deterministic_seed: int | None = msgspec.field(default=None, name="exact")
    fingerprint: str = ""
    masked: tuple[str, ...] = ()

    @classmethod
    def read(cls, bundle: Path) -> Self:
        """Read a case from a bundle directory or from the file itself, or raise `InvalidBundle`."""
        path = bundle / SCHEDULE_FILE if bundle.is_dir() else bundle
        if bundle.is_dir() and not os.access(bundle, os.X_OK):
            raise InvalidBundle(f"{bundle} cannot be read; a bundle is private to the user who ran the test")
        if not path.exists():
            raise InvalidBundle(f"{path} does not exist; pass the bundle directory of a failed test")
        try:
            case = schedule.from_json(_with_secrets(read_json_text(path), path.parent), cls)
            _check_limits(case)
        except UnreadableFile as error:
            raise InvalidBundle(str(error)) from None
        except ValueError as error:
            raise InvalidBundle(f"{path}: {error}") from None
        return case

    def write(self, bundle: Path, name: str = SCHEDULE_FILE) -> None:
        """Write the case into a bundle, and its secrets into the bundle's private part."""
        secrets = ReplaySecrets(bundle)
        text = json.dumps(self.hidden(secrets), indent=2, ensure_ascii=False) + "\n"
        secrets.save()
        bundle_files.write_text(bundle, name, text)

    def hidden(self, secrets: ReplaySecrets) -> dict[str, Any]:
        """Return the case as JSON data without secrets. The test's ID and the directory stay readable."""
        stored: dict[str, Any] = json.loads(self.to_json())
        readable = {name: stored[name] for name in ("test", "folder")}
        test, options = stored["arguments"][:1], stored["arguments"][1:]
        shown = secrets.hide(stored | dict.fromkeys([*readable, "masked"]) | {"arguments": options})
        masked = list(dict.fromkeys([*self.masked, *secrets.used]))
        return shown | readable | {"arguments": test + shown["arguments"], "masked": masked}

    @property
    def signature(self) -> FailureSignature | None:
        """The signature of the failure, or None if an early release wrote the bundle."""
        return FailureSignature.from_key(self.reason) if self.reason else None

    @property
    def schedules(self) -> tuple[Schedule, ...]:
        """Every schedule that a replay plays, in order."""
        earlier_blocks = tuple(block for run in self.earlier for block in run.blocks)
        return earlier_blocks + self.blocks

    @property
    def age(self) -> ClusterAge | None:
        """How the cluster differed from a new one when the failed run began, or None if it did not."""
        return age_or_none(self.earlier, self.speed)

    def starts_of(self, block: int) -> tuple[FaultStart, ...]:
        """Return how the faults of a block began. Bundles of earlier releases do not record that."""
        return self.starts[block] if block < len(self.starts) else ()

    def to_json(self) -> str:
        """Return the case as indented JSON that a user can edit."""
        # JSON cannot represent a path that is not valid UTF-8.
        directory = os.fsencode(self.directory).decode("utf-8", "backslashreplace")
        encoded = msgspec.json.encode(msgspec.structs.replace(self, directory=directory))
        return msgspec.json.format(encoded, indent=2).decode() + "\n"


def _with_secrets(text: str, bundle: Path) -> str:
    """Put the secrets back into the JSON of a case. Raises ValueError if a fault of a replay lacks one.

    This comes before the validation, because a pattern with `***` is no regular expression.
    """
    stored = json.loads(text)
    if not isinstance(stored, dict) or not isinstance(stored.get("masked"), list) or not stored["masked"]:
        return text
    secrets = ReplaySecrets(bundle)
    lacking = [shown for shown in stored["masked"] if isinstance(shown, str) and shown not in secrets]
    played = json.dumps([stored.get("blocks"), stored.get("earlier")])
    if pattern := next((shown for shown in lacking if json.dumps(shown) in played), None):
        raise ValueError(
            f"a fault lacks the secret in {pattern!r}, because {SECRETS_FILE} is not here; fill it in"
        )
    # These faults are not played, so any valid pattern will do.
    done = masked_data(
        stored.get("done", []), lambda shown: shown.replace(MASK, "_") if shown in lacking else shown
    )
    return json.dumps(secrets.restore(stored | {"done": done}) | {"masked": lacking})


def _check_limits(case: ReplayCase) -> None:
    for block in case.schedules:
        schedule.check_length(block)
    if not 1 <= case.speed <= MAX_SPEED:
        raise ValueError(f"expected a speed from 1 to {MAX_SPEED}, got {case.speed:g}")


def fingerprint(files: Iterable[Path], outcome: str) -> str:
    """Return a hash that is equal for runs with identical logs, histories and outcomes."""
    digests = (sha256(file.read_bytes() if file.exists() else b"").digest() for file in files)
    return sha256(b"".join(digests) + outcome.encode()).hexdigest()[:FINGERPRINT_DIGITS]
