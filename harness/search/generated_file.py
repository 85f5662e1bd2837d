"""Renders the parts of a minimized test's file around the function: docstring, imports and schedule."""

import ast
import copy
import re
import textwrap
from collections.abc import Collection

import msgspec

from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.search.syntax_trees import to_source

DOCSTRING_WIDTH = 105

_AnyFunction = ast.FunctionDef | ast.AsyncFunctionDef


def render_docstring(summary: str, code: str, time_scale: float | None) -> str:
    """Return a docstring literal with a summary, and the wall-clock duration of the code's longest wait."""
    text = summary.rstrip(".") + "."
    waits_s = re.findall(r"\.run_for\(([\d.]+)\)", code)
    if waits_s and time_scale:
        longest_s = max(waits_s, key=float)
        text += f" run_for({longest_s}) lasts {float(longest_s) * time_scale:.3g} s."
    # The summary quotes an error message, which can contain any character.
    printable = "".join(character if character.isprintable() else " " for character in text)
    escaped = printable.replace("\\", "\\\\").replace('"""', 3 * "'")
    wrapped = textwrap.fill(escaped, DOCSTRING_WIDTH, break_long_words=False, break_on_hyphens=False)
    return f'"""{wrapped}"""'


def render_schedule(schedule: Schedule) -> str:
    """Return a Python expression that builds a schedule, with one line for each fault."""
    without_faults = msgspec.json.encode(msgspec.structs.replace(schedule, faults=())).decode()
    faults = ",\n".join(msgspec.json.encode(fault).decode() for fault in schedule.faults)
    document = without_faults.replace('"faults":[]', f'"faults":[{faults}]')
    prefix = "r" if "\\" in document else ""  # A pattern can contain backslashes.
    return f'Schedule.from_json({prefix}"""{document}""")'


def render_imports(
    function: ast.FunctionDef, module: ast.Module, module_name: str, defined: Collection[str] = ()
) -> str:
    """Return the imports that a function needs in another file, which has the names in `defined`."""
    missing = _required_names(function, module).difference(defined)
    lines = []
    for statement in module.body:
        if not isinstance(statement, ast.Import | ast.ImportFrom):
            continue
        kept = copy.copy(statement)
        # A star import is always kept, because it may provide any name.
        kept.names = [alias for alias in statement.names if _bound_name(alias) in {"*", *missing}]
        missing -= {_bound_name(alias) for alias in kept.names}
        if kept.names:
            lines.append(to_source(kept))
    for name in sorted(missing & {"pytest", "re"}):  # The generated calls may be the first to need them.
        lines.insert(0, f"import {name}")
        missing.discard(name)
    if from_module := sorted(missing & _top_level_names(module)):
        lines.append(f"from {module_name} import {', '.join(from_module)}")
    return "\n".join(lines)


def _required_names(function: ast.FunctionDef, module: ast.Module) -> set[str]:
    """Return the names that a test uses, the module's fixtures that it depends on, and `pytestmark`."""
    names = {node.id for node in ast.walk(function) if isinstance(node, ast.Name)}
    names.add("pytestmark")
    unvisited = {node.name: node for node in module.body if isinstance(node, _AnyFunction)}
    unvisited.pop(function.name, None)
    pending: list[_AnyFunction] = [function]
    while pending:
        for argument in pending.pop().args.args:
            if fixture := unvisited.pop(argument.arg, None):
                names.add(fixture.name)
                pending.append(fixture)
    return names


def _bound_name(alias: ast.alias) -> str:
    return alias.asname or alias.name.split(".")[0]


def _top_level_names(module: ast.Module) -> set[str]:
    """Return the names that a module defines, assigns or imports outside its functions and classes."""
    names = set()
    for statement in module.body:
        if isinstance(statement, _AnyFunction | ast.ClassDef):
            names.add(statement.name)
            continue
        for node in ast.walk(statement):
            if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
                names.add(node.id)
            if isinstance(node, ast.Import | ast.ImportFrom):
                names.update(_bound_name(alias) for alias in node.names)
    return names - {"*"}
