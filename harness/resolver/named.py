"""Imports the program that `--program MODULE:NAME` names.

The module is searched on `sys.path`, then in the working directory, and then in the directories of the
`pythonpath` setting in the working directory's pytest configuration.
"""

import configparser
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from cutheal.files.text_files import UnreadableFile, read_text, read_toml
from cutheal.harness.programs.code import CodeNotFound, code_of, load
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.protocol import ProgramError, describe_non_program, is_program
from cutheal.harness.resolver.clusters import Description

_INI_SECTIONS = {"pytest.ini": "pytest", "tox.ini": "pytest", "setup.cfg": "tool:pytest"}


def description_named(name: str) -> Description:
    """Import a program, a system or a mapping by its name, "package.module:NAME" or "path/to/file.py:NAME".

    Raises:
        ProgramError: The import failed, or the object is none of those.
    """
    code = code_of(name)
    cwd = Path.cwd()
    directories = [str(cwd), *(str(cwd / entry) for entry in _pythonpath(cwd))]
    sys.path += [directory for directory in directories if directory not in sys.path]
    try:
        program = load(code)
    except CodeNotFound as error:
        raise ProgramError(str(error)) from None
    except SystemExit as system_exit:
        raise ProgramError(f"importing {name!r} called sys.exit({system_exit.code!r})") from None
    except Exception as error:
        raise ProgramError(f"importing {name!r} raised {type(error).__name__}: {error}") from error
    if not (is_program(program) or isinstance(program, Mapping | DistributedSystem)):
        raise ProgramError(f"{name!r}: {describe_non_program(program)}")
    return program


def _pythonpath(directory: Path) -> Iterable[str]:
    """Return pytest's `pythonpath` setting. Unreadable files are skipped, because pytest reports them."""
    with suppress(UnreadableFile):
        tools = read_toml(directory / "pyproject.toml", max_mib=4).get("tool", {})
        if entries := tools.get("pytest", {}).get("ini_options", {}).get("pythonpath"):
            return entries.split() if isinstance(entries, str) else list(entries)
    for file_name, section in _INI_SECTIONS.items():
        ini = configparser.ConfigParser(interpolation=None)
        with suppress(configparser.Error, UnreadableFile):
            ini.read_string(read_text(directory / file_name, max_mib=4))
            if setting := ini.get(section, "pythonpath", fallback=None):
                return setting.split()
    return ()
