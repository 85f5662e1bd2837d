"""A MkDocs hook that adds the docstrings of all exported names to the API page.

The page itself is a set of tables, so that it also reads well on GitHub. For the site, this hook links each
name in a table's first column to its documentation, and appends that documentation to the section.
"""

import ast
import json
import re
from pathlib import Path

from mkdocs.structure.pages import Page

import cutheal

DOCS = Path(__file__).parents[1]
API_PAGE = "reference/api.md"
FIRST_CELL = re.compile(r"^\| `[^|]*\|", re.MULTILINE)
NAME = re.compile(r"`(\w+)`")
LAZY_PREFIX = re.compile(r'<span class="n">lazy_types</span><span class="o">\.</span>')

PARTLY_PUBLIC = ("Cluster", "Node", "Host")
"""Classes that also have members for cutheal's own use. Only those that the manual mentions are shown."""


def on_page_markdown(markdown: str, *, page: Page, **_: object) -> str:
    """Expand the API page, and leave all other pages as they are."""
    if page.file.src_uri != API_PAGE:
        return markdown
    paths = _exported_paths()
    sections = re.split(r"^(?=## )", markdown, flags=re.MULTILINE)
    return "\n".join(_expand(section, paths) for section in sections)


def on_page_content(html: str, **_: object) -> str:
    """Show a type in a signature by its own name, and not by the module that imports it lazily."""
    return LAZY_PREFIX.sub("", html)


def _exported_paths() -> dict[str, str]:
    """Map each exported name, except for the aliases of earlier releases, to its dotted path."""
    stub = ast.parse(Path(cutheal.__file__).with_suffix(".pyi").read_text())
    imports = [node for node in stub.body if isinstance(node, ast.ImportFrom)]
    return {
        alias.name: f"cutheal.{node.module}.{alias.name}"
        for node in imports
        for alias in node.names
        if not str(node.module).startswith("_compat")
    }


def _expand(section: str, paths: dict[str, str]) -> str:
    names = [name for cell in FIRST_CELL.findall(section) for name in NAME.findall(cell) if name in paths]

    def link(name: re.Match[str]) -> str:
        return f"[{name[0]}][{paths[name[1]]}]" if name[1] in paths else name[0]

    table = FIRST_CELL.sub(lambda cell: NAME.sub(link, cell[0]), section)
    return "\n".join([table, *(_directive(name, paths[name]) for name in names)])


def _directive(name: str, path: str) -> str:
    if name not in PARTLY_PUBLIC:
        return f"::: {path}\n"
    options = {"members": _documented_members(name), "merge_init_into_class": False, "show_bases": False}
    return f"::: {path}\n    options: {json.dumps(options)}\n"


def _documented_members(class_name: str) -> list[str]:
    """Return the members that the manual calls on an object, or lists in the pytest reference."""
    manual = "".join(page.read_text() for page in DOCS.rglob("*.md") if page.name != "upgrading.md")
    called = re.findall(r"\b(?:cluster|node|host|client)\.(\w+)", manual)
    listed = re.findall(r"`(\w+)[`(]", (DOCS / "reference" / "pytest.md").read_text())
    return [member for member in dir(getattr(cutheal, class_name)) if member in {*called, *listed}]
