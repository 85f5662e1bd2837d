"""The environment of the servers and their tools.

A user's variables are meant for the application or the shell. Servers and their runtimes read too many of
them to list, so they get only those that are needed to find an executable and its libraries.
"""

import os
import site
from collections.abc import Sequence
from pathlib import Path

SEARCH_PATHS = ("LD_LIBRARY_PATH", "JAVA_HOME")

OF_VERSION_MANAGERS = ("HOME", "XDG_", "ASDF_", "MISE_", "PYENV_", "JENV_")
"""The prefixes of the variables with which the shim of a version manager finds the real executable."""

NO_HOME = "/nonexistent"
"""Without HOME, programs would look up the user's home directory, and read their dotfiles there."""


def environment_for(argv: Sequence[str]) -> dict[str, str]:
    """Return the whole environment for the command of a server, or of one of its tools."""
    has_shim = any(Path(argument).parent.name == "shims" for argument in argv)
    inherited = {
        name: value
        for name, value in os.environ.items()
        if name in SEARCH_PATHS or (has_shim and name.startswith(OF_VERSION_MANAGERS))
    }
    if any(Path(argument).parent == Path(site.getuserbase(), "bin") for argument in argv):
        inherited["PYTHONUSERBASE"] = site.getuserbase()  # `pip install --user` has put its modules there.
    return {"PATH": search_path(), "HOME": NO_HOME, "LC_CTYPE": "C.UTF-8", **inherited}


def search_path(*first: str) -> str:
    """Return PATH with some directories in front. Start scripts also need the standard utilities."""
    return os.pathsep.join([*first, *os.get_exec_path(), os.defpath])
