"""The file of accepted findings and gaps, which lets CI fail on new ones only.

Users annotate this file, so cutheal only ever appends to it. Removing an entry is left to them.

The order of entries, repeated entries, line endings and a byte order mark make no difference. An entry can
use any of a finding's `earlier_keys`.
"""

import os
from collections.abc import Iterable
from pathlib import Path

import msgspec

from cutheal.files.text_files import UnreadableFile, read_text, read_toml
from cutheal.harness.sweep.output.caveats import Caveat
from cutheal.harness.sweep.output.files import UnwritableFile, append_to_file
from cutheal.harness.sweep.output.phrases import place_of
from cutheal.harness.sweep.results import SweepFinding
from cutheal.output.excerpt import printable

DEFAULT_NAME = "cutheal-accepted.toml"
MAX_SIZE_MIB = 16

_HEADER = """\
# Findings and gaps that do not fail `pytest --cutheal-sweep`. `--cutheal-sweep-accept` adds to this file.
# Use `reason` to say why an entry is acceptable. Delete an entry to have it reported again.
"""


class AcceptedFinding(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One entry of the file. Only `key` decides which finding or gap it accepts.

    Attributes:
        key: The key of the finding or the gap.
        kind: Its kind.
        at: The function that has to change or that sends the request, as `PATH::NAME`.
        request: The endpoint, or the label of the request.
        site: The key of the call site, which tells a fixed finding from one that was not tried.
        reason: The user's note.

    """

    key: str
    kind: str = ""
    at: str = ""
    request: str = ""
    site: str = ""
    reason: str = ""

    def __str__(self) -> str:
        words = [self.key, self.kind.replace("_", " "), self.at, self.request and f"({self.request})"]
        return " ".join(filter(None, words))


class _AcceptedFile(msgspec.Struct, forbid_unknown_fields=True):
    accepted: list[AcceptedFinding] = []


def read_accepted(path: Path) -> dict[str, AcceptedFinding]:
    """Return the entries by key. A missing file has none.

    Raises:
        UnreadableFile: The file is not a valid list of accepted findings.

    """
    if not os.path.lexists(path):
        return {}
    try:
        content = msgspec.convert(read_toml(path, max_mib=MAX_SIZE_MIB), _AcceptedFile)
    except msgspec.ValidationError as error:
        raise UnreadableFile(f"{path} is not a list of accepted findings: {printable(str(error))}") from None
    # Merging two branches can repeat an entry. The one with a reason wins, whichever comes first.
    ordered = sorted(content.accepted, key=lambda entry: (entry.key, entry.reason))
    return {entry.key: entry for entry in ordered}


def add_accepted(path: Path, items: Iterable[SweepFinding | Caveat]) -> list[AcceptedFinding]:
    """Append the findings and gaps that the file lacks, and return their entries. Existing text is kept.

    Raises:
        UnreadableFile: The existing file is invalid.
        UnwritableFile: The file cannot be extended.

    """
    known = read_accepted(path)
    missing = {item.key: _entry_for(item) for item in items if item.key not in known}
    entries = sorted(missing.values(), key=lambda entry: (entry.at, entry.request, entry.key))
    if not entries:
        return []
    if path.suffix.lower() == ".gz":
        raise UnwritableFile(f"cannot extend {path}: decompress it first")
    old_text = read_text(path) if path.exists() else ""
    addition = "".join(map(_as_toml, entries))
    if not old_text:
        addition = _HEADER + addition
    elif not old_text.endswith("\n"):
        addition = "\n" + addition
    try:
        msgspec.toml.decode(old_text + addition)
    except msgspec.DecodeError:
        raise UnwritableFile(f"cannot extend {path}: write its entries as [[accepted]] tables") from None
    append_to_file(path, addition)
    return entries


def _entry_for(item: SweepFinding | Caveat) -> AcceptedFinding:
    if isinstance(item, Caveat):
        place, request, site = item.at, item.request, item.site
    else:
        (place, request), site = place_of(item), item.site.key
    return AcceptedFinding(item.key, item.kind.value, printable(place), printable(request), site)


def _as_toml(entry: AcceptedFinding) -> str:
    # A printable string is written the same way in JSON and in TOML.
    fields = msgspec.structs.asdict(entry).items()
    lines = [f"{name} = {msgspec.json.encode(value).decode()}\n" for name, value in fields]
    return "\n[[accepted]]\n" + "".join(lines)
