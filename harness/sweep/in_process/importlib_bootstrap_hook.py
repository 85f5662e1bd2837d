"""Calls a function for each module once it has been imported, without changing what imports it or when.

A finder on `sys.meta_path` would have to replace the modules' loaders, which libraries inspect. The name of
this file matters: `warnings` skips frames whose file name has "importlib" and "_bootstrap", so a module's
warning is still attributed to its importer, and the project's warning filters still match.
"""

import importlib
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any

__tracebackhide__ = True


class ImportWatcher:
    """Reports each module once."""

    def __init__(self, on_import: Callable[[str, ModuleType], None]) -> None:
        self._on_import = on_import
        self._seen: dict[str, object] = {}
        bootstrap = vars(importlib)["_bootstrap"]
        load = bootstrap._load_unlocked  # noqa: SLF001 - every import statement goes through this function

        def load_and_report(spec: Any) -> object:
            module = load(spec)
            self._report(spec.name, module)
            return module

        bootstrap._load_unlocked = load_and_report  # noqa: SLF001
        self.report_loaded_modules()

    def report_loaded_modules(self) -> None:
        """Report the modules that were imported earlier, or were loaded without an import statement."""
        for name, module in list(sys.modules.items()):
            self._report(name, module)

    def _report(self, name: str, module: object) -> None:
        # Anything else may be a mock, or a lazy module that any access would load.
        if type(module) is ModuleType and self._seen.get(name) is not module:
            self._seen[name] = module
            self._on_import(name, module)
