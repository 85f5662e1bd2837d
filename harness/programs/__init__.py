"""Descriptions of the programs that can run as the nodes of a cluster.

An `ExternalProgram` describes a system under test: how a node is started (`Wsgi`, `Function`, `Command`,
`Container`), when it is ready (`TcpOpen`, `HttpOk`, `LogLine` or a predicate), and how its state is read.
"""

from cutheal.harness.http.client import ApiError, HttpClient, Unreachable
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.forms import Command, Function, Wsgi
from cutheal.harness.programs.named import program_named
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.programs.protocol import Capability, File, Program, ProgramError, Unsupported
from cutheal.harness.programs.readiness import HttpOk, LogLine, TcpOpen

__all__ = [
    "ApiError",
    "Capability",
    "Command",
    "ExternalProgram",
    "File",
    "Function",
    "HttpClient",
    "HttpOk",
    "LogLine",
    "NodePlan",
    "Program",
    "ProgramError",
    "TcpOpen",
    "Unreachable",
    "Unsupported",
    "Wsgi",
    "program_named",
]
