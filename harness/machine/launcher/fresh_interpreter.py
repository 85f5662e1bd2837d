"""Replaces a child of the launcher with a new interpreter, for variables that Python reads only at its start.

A fork has the launcher's module path, hash seed, locale and shared libraries, whatever its environment says.
"""

import os
import pickle
import re
import signal
import sys
import tempfile
from collections.abc import Mapping
from typing import NoReturn

from cutheal.harness.machine.processes.launch_spec import Launch

_READ_AT_START = re.compile(
    r"_?PYTHON\w+|LANG|LC_\w+|LOCPATH|(DY)?LD_\w+|MALLOC_\w+|Malloc\w+|GLIBC_TUNABLES|OPENSSL_\w+"
)
"""The variables of Python itself, and of the dynamic linker and the libraries that it loads."""

_BOOTSTRAP = """\
import os, pickle, sys
inherited, arguments = pickle.load(sys.stdin.buffer)
named = os.environ.get("PYTHONPATH")
first = map(os.path.abspath, named.split(os.pathsep)) if named else ()
sys.path[:] = dict.fromkeys([*first, *inherited, *sys.path])
from cutheal.harness.machine.launcher.child_setup import continue_after_exec
continue_after_exec(*arguments)
"""
"""It sets the module path before it imports cutheal, which may be only on the path of pytest."""


def differ_at_start(first: Mapping[str, str], second: Mapping[str, str]) -> bool:
    """Return whether two environments would start different interpreters."""
    return any(_READ_AT_START.fullmatch(name) for name, _ in first.items() ^ second.items())


def exec_entry(launch: Launch) -> NoReturn:
    """Run the entry point of a launch in a new interpreter, with the pid and environment of this process."""
    # The arguments may have secrets, and other users can read a command line.
    with tempfile.TemporaryFile(dir=launch.log_path.parent) as file:
        pickle.dump((sys.path, (launch.name, launch.entry, launch.argv)), file)
        file.seek(0)
        os.dup2(file.fileno(), 0)
    signal.signal(signal.SIGUSR1, signal.SIG_IGN)  # A request for its stacks would kill it during the start.
    os.execv(sys.executable, [sys.executable, "-P", "-c", _BOOTSTRAP])
