"""The `cutheal` command: dispatches to a subcommand and turns its outcome into an exit code."""

import argparse
import gc
import sys
from collections.abc import Iterator, Sequence
from importlib import import_module

from cutheal.dependencies import DependencyTooOld, require
from cutheal.harness.cli.commands.output import (
    ExitCode,
    exit_code_table,
    flush_stdout,
    parse_arguments,
    print_diagnostic,
    stdout_has_reader,
)
from cutheal.harness.machine.platforms import why_unsupported

USER_COMMANDS = (
    "demo",
    "up",
    "check",
    "explore",
    "replay",
    "minimize",
    "report",
    "compare",
    "links",
    "toxiproxy",
    "deterministic",
    "doctor",
)
DEVELOPMENT_COMMANDS = ("bench", "sensitivity")
"""Commands that serve only cutheal's own repository. The help lists them separately."""

COMMANDS = USER_COMMANDS + DEVELOPMENT_COMMANDS
"""Each command has a module with an `add_command` function. Only the requested one is imported, because
importing all of them takes longer than most commands run.
"""

PACKAGE_COMMANDS = ("bench", "doctor")
"""Commands that are packages. Their `add_command` is in the package's `command.py`."""

EXTRA_PACKAGES = {"report": ("jinja2",), "completion": ("shtab",)}
"""What a command imports besides msgspec and rich. A cluster checks its own packages when it starts."""

VERSION = "--version"


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its `ExitCode`.

    A reader that closes stdout early, as `head` does, ends the command without an error message.
    """
    if problem := why_unsupported():
        sys.stderr.write(f"{problem}\n")
        return ExitCode.DIED
    try:
        return _run(sys.argv[1:] if argv is None else argv, is_own_process=argv is None)
    except DependencyTooOld as error:
        print_diagnostic(str(error))
        return ExitCode.DIED
    except BrokenPipeError:
        if stdout_has_reader():
            raise  # Some other pipe broke, which is a bug in cutheal.
        return ExitCode.BROKEN_PIPE
    except SystemExit as system_exit:
        if isinstance(system_exit.__context__, BrokenPipeError):  # This is how rich reports a closed pipe.
            return ExitCode.BROKEN_PIPE
        raise
    finally:
        flush_stdout()


def _run(argv: Sequence[str], *, is_own_process: bool) -> int:
    require("msgspec", "rich", *EXTRA_PACKAGES.get(argv[0] if argv else "", ()))
    parser = _parser(_commands_to_load(argv))
    if is_own_process:
        gc.freeze()  # Collecting the imported modules at exit would take a tenth of a short command's time.
    arguments = parse_arguments(parser, argv)
    # A command lists the exception types that mean bad input in `set_defaults(mistakes=...)`.
    usage_errors = getattr(arguments, "mistakes", ())
    try:
        return int(arguments.run(arguments))
    except usage_errors as error:
        print_diagnostic(str(error))
        return ExitCode.USAGE_ERROR
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    except BrokenPipeError, DependencyTooOld:
        raise
    except Exception as failure:
        from cutheal.harness.cli.commands.command_session import exit_code_for  # noqa: PLC0415 - imports half of the harness

        code = exit_code_for(failure)
        if code is None:
            raise
        parts = [str(failure)]
        if isinstance(failure, OSError):
            parts.append("run `cutheal doctor` for advice")
        parts += getattr(failure, "__notes__", ())
        print_diagnostic("; ".join(parts))
        return code


def _commands_to_load(argv: Sequence[str]) -> Sequence[str]:
    """Return the requested command, or all commands if the top-level help or a usage error needs them."""
    first_argument = argv[0] if argv else None
    if first_argument == VERSION:
        return ()
    if first_argument in COMMANDS:
        return [first_argument]
    return COMMANDS


def _parser(command_names: Sequence[str]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="cutheal",
        description="Inject faults into real clusters, and find, replay and minimize the failures.",
        epilog=exit_code_table(),
        formatter_class=_HelpFormatter,
    )
    if len(command_names) != 1:
        from importlib import metadata  # noqa: PLC0415 - takes 20 ms, and only --version needs it

        version = f"cutheal {metadata.version('cutheal')}"
        parser.add_argument(VERSION, action="version", version=version, help="print the version")
    commands = parser.add_subparsers(title="commands", required=True, metavar="COMMAND")
    for name in command_names:
        module = f"{name}.command" if name in PACKAGE_COMMANDS else name
        import_module(f"cutheal.harness.cli.commands.{module}").add_command(commands)
    _add_completion(commands, parser)
    development = [
        f"  {entry.dest:13}{entry.help}"
        for entry in commands._get_subactions()  # noqa: SLF001 - argparse has no public list of them
        if entry.dest in DEVELOPMENT_COMMANDS
    ]
    parser.add_argument_group("commands for developing cutheal itself", "\n".join(development))
    return parser


class _HelpFormatter(argparse.RawDescriptionHelpFormatter):
    """Leaves the development commands out of the main list. argparse allows only one group of commands."""

    def _iter_indented_subactions(self, action: argparse.Action) -> Iterator[argparse.Action]:  # type: ignore[override]
        for entry in super()._iter_indented_subactions(action):
            if entry.dest not in DEVELOPMENT_COMMANDS:
                yield entry


SHELLS = ("bash", "zsh", "tcsh")
COMPLETION_DESCRIPTION = """\
Print a completion script for your shell. To install it:

  bash  add `eval "$(cutheal completion bash)"` to ~/.bashrc
  zsh   cutheal completion zsh > ~/.zfunc/_cutheal, and add ~/.zfunc to fpath
  tcsh  cutheal completion tcsh > ~/.cutheal.tcsh, and source it in ~/.cshrc"""


def _add_completion(
    commands: argparse._SubParsersAction[argparse.ArgumentParser], root_parser: argparse.ArgumentParser
) -> None:
    """Register `cutheal completion SHELL`."""
    parser = commands.add_parser(
        "completion",
        help="print a shell completion script",
        description=COMPLETION_DESCRIPTION,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("shell", choices=SHELLS, help="the shell that you use")
    parser.set_defaults(run=lambda arguments: _print_completion(root_parser, arguments.shell))


def _print_completion(root_parser: argparse.ArgumentParser, shell: str) -> int:
    import shtab  # noqa: PLC0415 - only this command needs it

    sys.stdout.write(shtab.complete(root_parser, shell=shell))
    return ExitCode.OK
