"""Generates the source code of a pytest test that repeats an interactive session (record and replay)."""

import ast
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from cutheal.harness.faults.commands import FailOver, Heal
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.interactive import response_recorder
from cutheal.harness.interactive.expected_responses import assertion_source
from cutheal.harness.interactive.node_requests import AskNode, NodeResponse, request_expression
from cutheal.harness.interactive.recorded_session import ClusterSetup, ExecutedCommand
from cutheal.harness.interactive.role_variables import with_role_variables
from cutheal.harness.search.cut_nesting import CodeStep, nest_cuts
from cutheal.harness.search.node_variables import substitute_variables
from cutheal.harness.search.syntax_trees import parse_expression, parse_statements, to_source

_STANDARD_IMPORTS = {"subprocess": "import subprocess", "ANY": "from unittest.mock import ANY"}
_THIRD_PARTY_IMPORTS = {
    "pytest": "import pytest",
    "requests": "import requests",
    "Compose": "from cutheal import Compose",
    "WaitTimeout": "from cutheal import WaitTimeout",
}

_LATEST_CUT = "cluster.faults[-1]"
"""How a test gets the cut that `fail_over` has made, which that call does not return."""


class GeneratedTest:
    """A test that repeats the commands of a session, and can be rendered with different pauses.

    In all methods, `pauses_s` holds the scaled seconds to wait before each command.

    Args:
        name: The name of the test function.
        setup: How the test gets its cluster.
        executed: The session's commands, in the order in which they started.
        program_module: The module from which the test imports its program, if it has one.

    """

    def __init__(
        self,
        name: str,
        setup: ClusterSetup,
        executed: Sequence[ExecutedCommand],
        program_module: str | None = None,
    ) -> None:
        self._name = name
        self._setup = setup
        self._executed = executed
        self._program_module = program_module
        self._role_steps = with_role_variables(executed, setup.nodes)
        self._requests = [step.command for step in self._role_steps if isinstance(step.command, AskNode)]
        self._request_expressions = [
            to_source(substitute_variables(request_expression(request, netns=setup.netns)))
            for request in self._requests
        ]

    def file_source(self, pauses_s: Sequence[float], expected: Sequence[NodeResponse]) -> str:
        """Return the whole test file, which asserts these responses."""
        assertions = map(assertion_source, self._requests, self._request_expressions, expected, strict=False)
        function = self._function_source(pauses_s, assertions)
        docstring = f'"""Recorded from an interactive session of `{self._setup.command_line}`."""'
        header = "\n\n".join([docstring, *self._import_blocks(function)])
        return f"{header}\n\n\n{function}\n"

    def recording_source(self, pauses_s: Sequence[float], directory: Path) -> str:
        """Return a variant of the test that records its responses in a directory and asserts nothing."""
        calls = [
            f"record_response({str(directory)!r}, lambda: {expression})"
            for expression in self._request_expressions
        ]
        function = self._function_source(pauses_s, calls)
        return f"from {response_recorder.__name__} import record_response\n{function}"

    def _import_blocks(self, function: str) -> Iterator[str]:
        """Yield the imports that the function needs, grouped as isort groups them."""
        used_names = {node.id for node in ast.walk(ast.parse(function)) if isinstance(node, ast.Name)}
        groups = [_STANDARD_IMPORTS, _THIRD_PARTY_IMPORTS]
        if self._setup.program:
            program_name = self._setup.program.rpartition(":")[2]
            groups.append({program_name: f"from {self._program_module} import {program_name}"})
        for group in groups:
            if lines := [line for name, line in group.items() if name in used_names]:
                yield "\n".join(lines)

    def _function_source(self, pauses_s: Sequence[float], request_sources: Iterable[str]) -> str:
        """Return the test function, with the given source code in place of each request."""
        (function,) = parse_statements(f"def {self._name}(cluster):\n    pass")
        assert isinstance(function, ast.FunctionDef)
        body: list[ast.stmt] = []
        for agent, services in self._setup.agents.items():
            body += parse_statements(f"cluster.agent({agent!r}, {list(services)!r})")
        body += nest_cuts(list(self._steps(pauses_s, iter(request_sources))))
        if body:
            function.body = body
        arguments = ", ".join(f"{name}={value}" for name, value in self._setup.mark_arguments.items())
        function.decorator_list = [parse_expression(f"pytest.mark.cluster({arguments})")]
        return to_source(function)

    def _steps(self, pauses_s: Sequence[float], request_sources: Iterator[str]) -> Iterator[CodeStep]:
        """Yield the steps of the test. A step with a fault number but without a call heals that fault."""
        active_faults: list[int] = []
        for entry, role_step, pause_s in zip(self._executed, self._role_steps, pauses_s, strict=True):
            yield CodeStep(parse_statements(f"cluster.run_for({pause_s:g})") if pause_s else ())
            yield CodeStep(role_step.assignments)
            match role_step.command:
                case Heal(fault=requested):
                    # The newest fault is healed first, so that the faults can become nested `with` blocks.
                    for number in active_faults[::-1]:
                        if not requested or number == requested:
                            active_faults.remove(number)
                            yield CodeStep(cut=number)
                case FailOver() as command if entry.fault_number:
                    active_faults.append(entry.fault_number)
                    yield CodeStep(parse_statements(_call_source(command)))
                    yield CodeStep(cut=entry.fault_number, call=_LATEST_CUT)
                case AskNode():
                    yield CodeStep(parse_statements(next(request_sources)))
                case command if entry.fault_number:
                    active_faults.append(entry.fault_number)
                    yield CodeStep(cut=entry.fault_number, call=_call_source(command))
                case command:
                    yield CodeStep(parse_statements(_call_source(command)))
        for number in reversed(active_faults):
            yield CodeStep(cut=number)


def _call_source(command: ClusterCommand) -> str:
    return to_source(substitute_variables(parse_expression(command.call.text())))
