"""To a program, a simulated disk behaves like any other directory."""

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest

from cutheal.harness.machine.disks.mount import mount_disk, send_to_server
from tests.machine.disks import file_system_calls
from tests.machine.disks.machine import Machine


def test_file_system_calls_give_the_same_results_as_in_a_plain_directory(
    each_machine: Machine, tmp_path: Path
) -> None:
    command = [sys.executable, file_system_calls.__file__]
    plain = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert len(plain.stdout.splitlines()) == 14
    assert (
        each_machine.run(Path(file_system_calls.__file__).read_text()).splitlines()
        == plain.stdout.splitlines()
    )


def test_removing_files_during_a_listing_skips_none(machine: Machine) -> None:
    """One READDIR reply holds about 1300 entries, so this listing needs two."""
    program = """
import os
for number in range(1500): open(str(number), "w")
seen = [os.unlink(entry.name) for entry in os.scandir()]
print(len(seen), os.listdir())
"""
    assert machine.run(program) == "1500 []"


def test_a_failed_mount_and_a_missing_server_raise_oserror(tmp_path: Path) -> None:
    with pytest.raises(OSError) as raised:  # noqa: PT011 - the errno is checked below
        mount_disk(tmp_path / "missing")
    assert raised.value.errno in (errno.ENOENT, errno.EPERM, errno.EACCES)
    before = os.getcwd()  # noqa: PTH109
    with pytest.raises(FileNotFoundError):
        send_to_server(os.open(tmp_path, os.O_RDONLY), tmp_path / "nobody")
    assert os.getcwd() == before  # noqa: PTH109
