"""Decides where a recorded test runs again, and with which arguments.

People replay a failure to see whether they have fixed it, so their current project comes before the recorded
directory, which may still hold the old code.
"""

import os
import shlex
from collections.abc import Iterator
from pathlib import Path, PurePath

from msgspec.structs import replace

from cutheal.harness.search.replay_case import InvalidBundle, ReplayCase
from cutheal.harness.search.replay_secrets import SECRETS_FILE


def in_current_project(case: ReplayCase) -> ReplayCase | None:
    """Return the case with the directory and paths of the current project, or None if that lacks the test."""
    from_root = PurePath(case.test.partition("::")[0])
    from_start = PurePath(case.arguments[0].partition("::")[0]) if case.arguments else from_root
    # The longer path is the less likely to name another file. One that leads upward may leave the project.
    paths = sorted([from_start, from_root], key=lambda path: (".." in path.parts, -len(path.parts)))
    for base in _project_directories():
        if base == Path(case.directory) and (base / from_start).is_file():
            return case
        for path in paths:
            if not path.is_absolute() and (base / path).is_file():
                if path == from_start:
                    return replace(case, directory=str(base))
                return _from_root(case, base, from_root, from_start)
    return None


def with_secrets(case: ReplayCase, file: Path) -> ReplayCase:
    """Return a case that can run, or raise `InvalidBundle` with the secrets that its bundle lacks.

    A run without them could fail or pass for another reason. `PYTEST_ADDOPTS` may supply an option.
    """
    supplied = {word.partition("=")[0] for word in shlex.split(os.environ.get("PYTEST_ADDOPTS", ""))}
    options = [argument for argument in case.arguments if argument in case.masked]
    lacking = dict.fromkeys(name for option in options if (name := option.partition("=")[0]) not in supplied)
    if lacking:
        example = " ".join(f"{name}=..." for name in lacking)
        raise InvalidBundle(
            f"{file} lacks the secret of {', '.join(lacking)}, because {SECRETS_FILE} is not here; "
            f'set PYTEST_ADDOPTS="{example}"'
        )
    return replace(case, arguments=tuple(argument for argument in case.arguments if argument not in options))


def _project_directories() -> Iterator[Path]:
    """Yield the current directory and its parents, up to the top of its checkout."""
    current = Path.cwd()
    for directory in (current, *current.parents):
        yield directory
        if (directory / ".git").exists():
            return


def _from_root(case: ReplayCase, root: Path, from_root: PurePath, from_start: PurePath) -> ReplayCase:
    """Move a case that was not started in pytest's root directory into another root directory."""
    recorded_file = PurePath(os.path.normpath(PurePath(case.directory, from_start)))
    recorded_root = os.path.normpath(recorded_file.joinpath(*[".."] * len(from_root.parts)))
    start = PurePath(os.path.relpath(case.directory, recorded_root))
    if ".." not in start.parts and (root / start).is_dir():
        return replace(case, directory=str(root / start))
    test, *arguments = case.arguments
    if arguments[:1] == ["-c"] and arguments[1:]:
        arguments[1] = os.path.relpath(PurePath(case.directory, arguments[1]), recorded_root)
    test = "".join([str(from_root), *test.partition("::")[1:]])
    return replace(case, directory=str(root), arguments=(test, *arguments))
