"""Asks typeshed, as mypy ships it, which names of the standard library exist on Linux and not on macOS."""

import ast
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace

MODULES = ("errno", "fcntl", "mmap", "os", "resource", "select", "signal", "socket", "termios", "time")


def names_that_macos_lacks() -> dict[str, list[str]]:
    stubs = Path(find_spec("mypy").origin).parent / "typeshed" / "stdlib"
    lacking = {}
    for module in MODULES:
        (stub,) = [*stubs.glob(f"{module}.pyi"), *stubs.glob(f"{module}/__init__.pyi")]
        statements = ast.parse(stub.read_text()).body
        names = set(_declared(statements, "linux")) - set(_declared(statements, "darwin"))
        lacking[module] = sorted(name for name in names if not name.startswith("_"))
    return lacking


def _declared(statements: list[ast.stmt], platform: str) -> Iterator[str]:
    system = SimpleNamespace(platform=platform, version_info=sys.version_info)
    for statement in statements:
        match statement:
            case ast.If(test=test, body=body, orelse=orelse):  # A stub's conditions use nothing but `sys`.
                yield from _declared(body if eval(ast.unparse(test), {"sys": system}) else orelse, platform)
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
                yield name
            case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]):
                yield name
            case ast.ImportFrom(names=aliases):
                yield from (alias.asname for alias in aliases if alias.asname)
