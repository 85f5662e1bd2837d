"""Runs `cutheal up` on a pseudoterminal, so that a test can type at its prompt."""

import os
import pty
import re
import subprocess
import termios
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from cutheal.harness.machine.waits.waiting import wait_for
from tests.interactive.conftest import TIMEOUT_REAL_S, UP_COMMAND

ANSI_ESCAPE = re.compile(r"\x1b\[[?\d;]*[A-Za-z]")


class Terminal:
    """The user's side of a pseudoterminal."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._output = ""
        os.set_blocking(descriptor, False)

    def type(self, keys: str) -> None:
        os.write(self._descriptor, keys.encode())

    def wait_for(self, pattern: str, within_real_s: float = TIMEOUT_REAL_S) -> str:
        """Wait until the output after the previous match contains the pattern, and return the match."""

        def search_output() -> re.Match[str] | None:
            with suppress(BlockingIOError):
                self._output += ANSI_ESCAPE.sub(
                    "", os.read(self._descriptor, 1 << 16).decode(errors="replace")
                )
            return re.search(pattern, self._output)

        found = wait_for(pattern, search_output, bool, within_real_s, describe=lambda _: self._output)
        assert found
        self._output = self._output[found.end() :]
        return found[0]


def _pass_on_ctrl_d(descriptor: int) -> None:
    """Make Ctrl-D an ordinary key for the terminal's driver.

    While the prompt prints a line, the terminal is in its normal mode, where the driver consumes that key.
    """
    *modes, special_keys = termios.tcgetattr(descriptor)
    special_keys[termios.VEOF] = os.fpathconf(descriptor, "PC_VDISABLE")
    termios.tcsetattr(descriptor, termios.TCSANOW, [*modes, special_keys])


@contextmanager
def prompt_on_terminal(arguments: Sequence[str] = (), directory: Path | None = None) -> Iterator[Terminal]:
    """Run `cutheal up` for the duration of the block, and check that Ctrl-D then makes it exit with 0."""
    user_side, program_side = pty.openpty()
    termios.tcsetwinsize(user_side, (40, 150))
    _pass_on_ctrl_d(program_side)
    environment = os.environ | {"TERM": "xterm", "PROMPT_TOOLKIT_NO_CPR": "1"}
    with subprocess.Popen(
        [*UP_COMMAND, *arguments],
        cwd=directory,
        stdin=program_side,
        stdout=program_side,
        env=environment,
        start_new_session=True,
    ) as up:
        os.close(program_side)
        try:
            yield Terminal(user_side)
            os.write(user_side, b"\x04")
            assert up.wait(TIMEOUT_REAL_S) == 0
        finally:
            up.kill()
            os.close(user_side)
