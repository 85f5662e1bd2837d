"""The import-linter contract that keeps the core from loading the optional parts in pyproject.toml.

The built-in contracts also count imports inside functions and for type checking, which load nothing until a
test uses the part. This one counts only the imports that run when a module is loaded.
"""

import linecache
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, fields, output
from importlinter.application.contract_utils import AlertLevel, remove_ignored_imports

from tests.pages import ROOT


def is_optional(module: str, optional_parts: Iterable[str]) -> bool:
    """Return whether a module matches one of the patterns, or is in a package that does."""
    return any(fnmatchcase(f"{module}.", f"{pattern}.*") for pattern in optional_parts)


class OptionalPartsContract(Contract):
    optional_parts = fields.ListField(subfield=fields.StringField())
    ignored_imports = fields.SetField(subfield=fields.ImportExpressionField(), required=False)

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:  # noqa: ARG002 - it logs nothing
        for importer, imported in list(self._crossings(graph)):
            if not _is_imported_on_load(graph, importer, imported):
                graph.remove_import(importer=importer, imported=imported)
        remove_ignored_imports(graph, self.ignored_imports, AlertLevel.ERROR)
        crossings = sorted(self._crossings(graph))
        return ContractCheck(kept=not crossings, metadata={"crossings": crossings})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for importer, imported in check.metadata["crossings"]:
            output.print_error(f"{importer} -> {imported}", bold=False)
        output.print_error("Import an optional part in the function that uses it, or under TYPE_CHECKING.")

    def _crossings(self, graph: ImportGraph) -> Iterator[tuple[str, str]]:
        """Yield each module of the core with each optional module that it imports."""
        optional = {module for module in graph.modules if is_optional(module, self.optional_parts)}
        for imported in optional:
            for importer in graph.find_modules_that_directly_import(imported) - optional:
                yield importer, imported


def _is_imported_on_load(graph: ImportGraph, importer: str, imported: str) -> bool:
    """Return whether an import is not indented. `tests/test_imports.py` notices any other that is run."""
    path = ROOT.joinpath(*importer.split("."))
    source = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    details = graph.get_import_details(importer=importer, imported=imported)
    return any(
        not linecache.getline(str(source), detail["line_number"]).startswith(" ") for detail in details
    )
