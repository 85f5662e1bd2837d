"""Lets a package export the names in its `__init__.pyi` lazily, through a module `__getattr__` (PEP 562)."""

import ast
from importlib import import_module
from pathlib import Path

from cutheal.harness.machine.platforms import why_unsupported


class StubExports:
    """The names that a package's stub imports, each with a line like `from .module import Name as Name`."""

    def __init__(self, package: str, init_file: str) -> None:
        self._package = package
        stub = ast.parse(Path(init_file).with_suffix(".pyi").read_bytes())
        self._modules = {
            alias.name: "." * statement.level + str(statement.module)
            for statement in stub.body
            if isinstance(statement, ast.ImportFrom)
            for alias in statement.names
        }

    def names(self) -> list[str]:
        """Return the exported names, sorted."""
        return sorted(self._modules)

    def load(self, name: str) -> object:
        """Import and return an exported object. Raises AttributeError, or ImportError on Windows."""
        if name not in self._modules:
            raise AttributeError(f"module {self._package!r} has no attribute {name!r}")
        if problem := why_unsupported():
            raise ImportError(problem, name=self._package)
        return getattr(import_module(self._modules[name], self._package), name)
