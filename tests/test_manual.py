"""The manual is complete, and none of its Python examples goes untested."""

import ast
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from textwrap import dedent

import pytest

from tests.manual_tables import Table, tables
from tests.pages import DOCS, PAGES, ROOT, examples, page, prose

CODE_BLOCK = re.compile(
    r"^(?:<!-- (?P<relation>excerpt|run by): (?P<source>\S+) -->\n+)?"
    r"```(?P<language>\w*)\n(?P<code>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)
PYTHON_STATEMENT = re.compile(r"^\s*((async )?(def|with) .*:|@pytest\..*|from \w+ import .*)$", re.MULTILINE)
MANUAL = sorted(path.relative_to(DOCS).as_posix() for path in DOCS.rglob("*.md"))


def is_excerpt(code: str, source: str) -> bool:
    """Whether the code is a run of consecutive lines of the source, at any indentation."""
    lines, length = source.splitlines(), len(code.splitlines())
    windows = ("\n".join(lines[start : start + length]) for start in range(len(lines)))
    return any(dedent(window) == code.rstrip("\n") for window in windows)


def is_collected(path: Path) -> bool:
    return path.is_file() and path.match("test_*.py")


def is_tested(block: re.Match[str], page_name: str) -> bool:
    """Blocks tagged `python` are run by `test_pages.py`. Those tagged `py` have to say what runs them."""
    if block["language"] == "python":
        return True
    if block["language"] != "py":
        return not PYTHON_STATEMENT.search(block["code"])
    if block["source"] is None:
        return False
    source = ROOT / block["source"]
    if block["relation"] == "run by":
        return is_collected(source) and page_name in source.read_text()
    if source in PAGES:
        return any(is_excerpt(block["code"], code) and code != block["code"] for code in python_of(source))
    return is_collected(source) and is_excerpt(block["code"], source.read_text())


def python_of(path: Path) -> list[str]:
    return [*examples(path, "python"), *examples(path, "py")]


def untested_examples(text: str, page_name: str) -> list[str]:
    return [block["code"] for block in CODE_BLOCK.finditer(text) if not is_tested(block, page_name)]


@pytest.mark.parametrize("path", PAGES, ids=lambda path: str(path.relative_to(ROOT)))
def test_every_python_example_is_run_or_is_an_excerpt(path: Path) -> None:
    assert untested_examples(path.read_text(), path.name) == []
    # An indented block would escape the check above, and no test would run it.
    indented = [line for line in prose(path).splitlines() if line.startswith("    ")]
    assert not PYTHON_STATEMENT.search("\n".join(indented))


@pytest.mark.parametrize(
    "text",
    [
        "```py\nassert False\n```",
        "```\ndef test_untagged():\n    pass\n```",
        "<!-- excerpt: tests/test_manual.py -->\n```py\nassert not 'in that file'\n```",
        "<!-- run by: tests/test_tidy.py -->\n```py\nassert False\n```",
        "<!-- run by: tests/test_missing.py -->\n```py\nassert False\n```",
    ],
)
def test_an_untested_example_is_detected(text: str) -> None:
    assert len(untested_examples(text, "tutorial.md")) == 1


def test_every_page_is_listed_in_the_index_and_in_the_navigation() -> None:
    navigation = (ROOT / "mkdocs.yml").read_text()
    assert [name for name in MANUAL if f" {name}\n" not in navigation] == []
    assert [name for name in MANUAL if f"]({name})" not in page("index.md")] == ["index.md"]


@pytest.mark.parametrize("table", tables(), ids=lambda table: f"{table.page}: {table.header[0]}")
def test_each_generated_table_is_that_of_the_code(table: Table) -> None:
    """`python -m tests.manual_tables` writes them again."""
    text = page(f"reference/{table.page}")
    assert text == table.written_into(text)


def test_the_reference_lists_every_command() -> None:
    command = [Path(sys.executable).with_name("cutheal"), "--help"]
    help_text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    commands = re.findall(r"^    ([a-z]+)\b", help_text, re.MULTILINE)
    assert "explore" in commands
    assert [name for name in commands if f"`cutheal {name}" not in page("reference/cli.md")] == []


@pytest.mark.parametrize(
    "path", sorted((ROOT / "examples" / "bugs").glob("*.py")), ids=lambda path: path.name
)
def test_reproductions_of_bugs_import_names_that_exist(path: Path) -> None:
    """They need buggy versions of their systems, so the suite cannot run them."""
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.ImportFrom):
            names = {alias.name for alias in node.names}
            if node.module not in sys.stdlib_module_names:
                assert names <= set(import_module(str(node.module)).__all__)


def marked_requirements(file: str, test: str) -> set[str]:
    module = import_module(file.removesuffix(".py").replace("/", "."))
    of_module = getattr(module, "pytestmark", [])
    marks = getattr(getattr(module, test), "pytestmark", [])
    marks = [*marks, *(of_module if isinstance(of_module, list) else [of_module])]
    return {name for mark in marks if mark.name == "requirement" for name in mark.args}


def test_the_table_of_behaviors_names_a_marked_test_for_every_requirement() -> None:
    rows = re.findall(r"\| (R\d[^|]*) \| \[`(\w+)`\]\(\.\./\.\./(\S+)\)", page("nodecore/suites.md"))
    listed = [(name, file, test) for names, test, file in rows for name in names.split(", ")]
    assert [(name, test) for name, file, test in listed if name not in marked_requirements(file, test)] == []
    specified = re.findall(r"^\*\*(R\w+)\.", page("nodecore/protocol.md"), re.MULTILINE)
    assert {name for name, _, _ in listed} == set(specified)
