"""Directory listings of the simulated disk, as `readdir` returns them."""

import json

from tests.machine.disks.machine import Machine

DT_FIFO, DT_DIR, DT_REG, DT_LNK = 1, 4, 8, 10

LISTING = """
import ctypes, json, os

class Entry(ctypes.Structure):
    _fields_ = [
        ("inode", ctypes.c_uint64), ("offset", ctypes.c_int64), ("length", ctypes.c_ushort),
        ("type", ctypes.c_ubyte), ("name", ctypes.c_char * 256),
    ]

libc = ctypes.CDLL(None)
libc.opendir.restype, libc.readdir.restype = ctypes.c_void_p, ctypes.POINTER(Entry)

def listing(path):
    directory, found = ctypes.c_void_p(libc.opendir(path.encode())), {}
    while entry := libc.readdir(directory):
        name = entry.contents.name.decode()
        assert entry.contents.inode == os.lstat(os.path.join(path, name)).st_ino, name
        found[name] = entry.contents.type
    return found

os.makedirs("top/directory")
"""


def test_a_listing_has_file_types_and_both_dot_entries(machine: Machine) -> None:
    program = """
open("top/file", "w").close(); os.symlink("file", "top/link"); os.mkfifo("top/pipe")
print(json.dumps(listing("top")))
"""
    dots = {".": DT_DIR, "..": DT_DIR}
    types = {"directory": DT_DIR, "file": DT_REG, "link": DT_LNK, "pipe": DT_FIFO}
    assert json.loads(machine.run(LISTING + program)) == dots | types


def test_a_listing_has_the_new_type_of_a_name_that_was_reused(machine: Machine) -> None:
    program = """
listing("top"); os.rmdir("top/directory"); open("top/directory", "w").close()
print(listing("top")["directory"])
"""
    assert int(machine.run(LISTING + program)) == DT_REG
