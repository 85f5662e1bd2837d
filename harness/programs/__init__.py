"""Descriptions of the programs that can run as the nodes of a cluster.

An `ExternalProgram` describes a system under test: how a node is started (`Wsgi`, `Function`, `Command`,
`Container`), when it is ready (`TcpOpen`, `HttpOk`, `LogLine` or a predicate), and how its state is read.
`Nodecore` is the built-in program.
"""

from cutheal._compat import programs as _released
from cutheal.harness.http.client import ApiError, HttpClient, Unreachable
from cutheal.harness.nodecore_program.program import Nodecore
from cutheal.harness.programs.compose import Compose
from cutheal.harness.programs.containers import Container
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.forms import Command, Function, Wsgi
from cutheal.harness.programs.named import program_named
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.programs.protocol import Capability, Program, ProgramError, Unsupported
from cutheal.harness.programs.readiness import HttpOk, LogLine, TcpOpen

__all__ = [
    "ApiError",
    "Capability",
    "Command",
    "Compose",
    "Container",
    "ExternalProgram",
    "ForeignProgram",
    "Function",
    "HttpClient",
    "HttpOk",
    "LogLine",
    "NodePlan",
    "Nodecore",
    "Program",
    "ProgramError",
    "TcpOpen",
    "Unreachable",
    "Unsupported",
    "Wsgi",
    "program_named",
]


def __getattr__(name: str) -> "type[_released.ForeignProgram]":
    """Look up the old class late, because its module imports this package."""
    if name == "ForeignProgram":
        return _released.ForeignProgram
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
