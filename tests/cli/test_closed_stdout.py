"""A command whose reader has gone away exits quietly."""

import os
import subprocess
import sys

import pytest

PRINTING_COMMAND = """
import sys
from {module} import print
from cutheal.harness import cli
from cutheal.harness.cli.commands import links
links.run = lambda _: print("a table") or 0
sys.exit(cli.main(["links", "{argument}"]))
"""


@pytest.mark.parametrize(
    ("module", "argument", "unbuffered", "code"),
    [("builtins", "--help", "", 0), ("builtins", "serve", "1", 141), ("rich", "serve", "", 141)],
)
def test_a_closed_stdout_prints_no_traceback(module: str, argument: str, unbuffered: str, code: int) -> None:
    """This is `cutheal demo | head -1` after `head` has exited.

    argparse, `print` and rich each react to the broken pipe differently.
    """
    read_end, stdout = os.pipe()
    os.close(read_end)
    command = [sys.executable, "-c", PRINTING_COMMAND.format(module=module, argument=argument)]
    environment = os.environ | {"PYTHONUNBUFFERED": unbuffered}
    done = subprocess.run(command, env=environment, stdout=stdout, stderr=subprocess.PIPE, check=False)
    os.close(stdout)
    assert (done.returncode, done.stderr) == (code, b"")
