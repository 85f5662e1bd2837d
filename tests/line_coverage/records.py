"""Creates the records that `recorder` fills in, and reads them."""

import shutil
from hashlib import sha256
from pathlib import Path

from tests.line_coverage import recorder

PACKAGES = ("cutheal", "fixtures", "harness", "nodecore")
MODULE = "cutheal_line_recorder"


class Records:
    """A record for each source file. It ends with the file's hash, so that an edit discards it."""

    def __init__(self, root: Path, directory: Path) -> None:
        self._root, self._directory = root, directory

    def install(self, site_packages: Path) -> None:
        """Make every interpreter of an environment record its lines."""
        self._directory.mkdir(parents=True, exist_ok=True)
        for source in self._sources():
            if self._recorded(source, self._directory) is None:
                text = source.read_bytes()
                record = self._directory / self._name(source)
                record.write_bytes(bytes(text.count(b"\n") + 2) + _hash(text))
                record.chmod(0o666)  # Some tests switch to another user.
        shutil.copy(recorder.__file__, site_packages / f"{MODULE}.py")
        arguments = (str(self._root), str(self._directory), recorder.read_or_none(recorder.BOOT_ID))
        (site_packages / f"{MODULE}.pth").write_text(f"import {MODULE}; {MODULE}.start{arguments!r}\n")

    def lines(self) -> dict[str, set[int]]:
        """Return the lines that have run, by source file. Subdirectories hold the records of other jobs."""
        directories = [self._directory, *(path for path in self._directory.glob("*") if path.is_dir())]
        return {
            str(source): {
                line
                for directory in directories
                for line, has_run in enumerate(self._recorded(source, directory) or b"")
                if has_run
            }
            for source in self._sources()
        }

    def _sources(self) -> list[Path]:
        return [source for package in PACKAGES for source in (self._root / package).rglob("*.py")]

    def _name(self, source: Path) -> str:
        return recorder.record_name(str(source.relative_to(self._root)))

    def _recorded(self, source: Path, directory: Path) -> bytes | None:
        record, digest = recorder.read_or_none(directory / self._name(source)), _hash(source.read_bytes())
        return record.removesuffix(digest) if record and record.endswith(digest) else None


def _hash(text: bytes) -> bytes:
    return sha256(text).hexdigest().encode()
