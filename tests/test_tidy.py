"""Automated checks of the repository's conventions: style, types, layering, size and layout."""

import ast
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.pages import PAGES, ROOT

SUBPACKAGES = ("nodecore", "harness", "fixtures")
PACKAGES = ("cutheal", *SUBPACKAGES)
SOURCES = sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
TESTS = sorted(path for directory in ("tests", "examples") for path in (ROOT / directory).rglob("*.py"))
MANUAL = {"README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"}
FILES = MANUAL | {"pyproject.toml", "LICENSE", "tox.ini", "mkdocs.yml"}
MYPY = "mypy --cache-dir=/dev/null" if "CI" in os.environ else "mypy"
"""CI discards its clone, and writing the cache takes a quarter of mypy's time."""
MDFORMAT = f"mdformat --check {' '.join(sorted(MANUAL))} docs harness nodecore tests"
BLOCKS = ("body", "orelse", "finalbody", "handlers", "cases")
"""The AST fields in which a statement contains other statements."""
BANNED_WORDS = ("TO" + "DO", "FIX" + "ME", "XX" + "X", "NotImplemented" + "Error", "time." + "sleep(")


@pytest.mark.parametrize(
    "command",
    [
        "ruff check .",
        "ruff format --check .",
        "lint-imports",
        pytest.param(MDFORMAT, id="mdformat"),
        pytest.param(MYPY, id="mypy", marks=pytest.mark.takes_long),
    ],
)
def test_linter_passes(command: str) -> None:
    """The rules and the reasons for their exceptions are in pyproject.toml and .mdformat.toml."""
    name, *words = command.split()
    program = Path(sys.executable).with_name(name)
    result = subprocess.run([program, *words], cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def functions(path: Path) -> Iterator[tuple[int, str]]:
    """Yield the length of each function, excluding its docstring, and its location."""
    blocks: list[ast.AST] = [ast.parse(path.read_text())]
    for node in blocks:  # `ast.walk` would also visit expressions, which takes three times as long.
        blocks += [inner for name in BLOCKS for inner in getattr(node, name, ())]
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            first = node.body[0]
            docstring = (first.end_lineno or 0) - first.lineno + 1 if ast.get_docstring(node) else 0
            yield (node.end_lineno or 0) - node.lineno + 1 - docstring, f"{path}:{node.lineno}"


def test_functions_are_short_and_contain_no_banned_words() -> None:
    """No function is longer than 60 lines."""
    found = {path: [*functions(path)] for path in SOURCES + TESTS}
    assert [where for path in found for lines, where in found[path] if lines > 60] == []
    assert [(path, word) for path in found for word in BANNED_WORDS if word in path.read_text()] == []


@pytest.mark.parametrize(
    ("library", "places"),
    [
        ("waitress", ("nodecore/web/", "harness/cli/commands/bench/", "harness/programs/wsgi_server.py")),
        ("toxiproxy", ("harness/network/proxies/",)),
        ("pytest", ("fixtures/",)),
    ],
)
def test_libraries_are_imported_only_by_allowed_modules(library: str, places: tuple[str, ...]) -> None:
    """Imports under TYPE_CHECKING and inside triple-quoted strings do not count."""
    ignored = re.compile(r"^if TYPE_CHECKING:\n(?:    .*\n|\n)+|(\"{3}|'{3})(?:.|\n)*?\1", re.MULTILINE)
    imports = re.compile(rf"^ *(?:import|from) {library}\b", re.MULTILINE)
    users = [path for path in SOURCES if imports.search(ignored.sub("", path.read_text()))]
    assert [user for user in users if not str(user.relative_to(ROOT)).startswith(places)] == []


def test_top_level_has_only_expected_entries() -> None:
    """Dotfiles are exempt. `cutheal` includes its subpackages through symlinks, so no file exists twice."""
    tracked = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    top = {name.split("/")[0] for name in tracked.splitlines()}
    assert {name for name in top if not name.startswith(".")} <= FILES | {
        *PACKAGES,
        "tests",
        "examples",
        "docs",
    }
    assert [(ROOT / "cutheal" / name).resolve() for name in SUBPACKAGES] == [
        ROOT / name for name in SUBPACKAGES
    ]


def test_every_test_directory_is_a_package() -> None:
    """Otherwise pytest-xdist workers silently skip the directory's tests."""
    directories = {path.parent for path in TESTS if path.name.startswith("test_")}
    examples = {directory for directory in directories if "examples" in directory.parts}
    assert [
        directory for directory in directories - examples if not (directory / "__init__.py").exists()
    ] == []


# Tests and pages

SENTENCE = re.compile(r"\b[A-Za-z][a-z]*(,? [a-z]+){4}\b")
"""Five or more consecutive words count as a sentence. Fewer usually just label a value."""

TEXTS = [*ROOT.glob("*.md"), ROOT / "pyproject.toml", *PAGES, *SOURCES, *TESTS]
PAGE = re.compile(r"[\w-]+\.md\b")

SAMPLE_TEST = """
@pytest.mark.parametrize("text", ["a sentence that is a parameter"])
def test_it(text):
    with pytest.raises(ValueError, match="a sentence that is matched"): ...
    with pytest.raises(ValueError, match=f"^{text}$"): ...
    with pytest.raises(ValueError, match="nodes: .* 20"): ...
"""


def matched_sentences(text: str) -> Iterator[str]:
    """Yield the sentences that tests pass to `pytest.raises(match=)`, directly or through parameters."""
    for function in [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.FunctionDef)]:
        parameters = {argument.arg for argument in function.args.args}
        for call in [node for node in ast.walk(function) if isinstance(node, ast.Call)]:
            patterns = [
                part for word in call.keywords if word.arg == "match" for part in ast.walk(word.value)
            ]
            names = {part.id for part in patterns if isinstance(part, ast.Name)}
            given = function.decorator_list if names & parameters else []
            literals = [*patterns, *(part for decorator in given for part in ast.walk(decorator))]
            texts = [part.value for part in literals if isinstance(part, ast.Constant)]
            yield from (text for text in texts if isinstance(text, str) and SENTENCE.search(text))


def test_tests_match_values_not_sentences() -> None:
    """Rewording a message must not break a test."""
    assert [*matched_sentences(SAMPLE_TEST)] == [
        "a sentence that is matched",
        "a sentence that is a parameter",
    ]
    texts = {path: path.read_text() for path in TESTS}
    found = {path: [*matched_sentences(text)] for path, text in texts.items() if "match=" in text}
    assert {path: sentences for path, sentences in found.items() if sentences} == {}


def test_cited_pages_exist_in_the_repository() -> None:
    texts = {path: path.read_text() for path in TEXTS}
    pages = {path.name for path in TEXTS}
    assert {
        (path, name) for path in texts for name in PAGE.findall(texts[path]) if name not in pages
    } == set()


@pytest.mark.parametrize("page", ["ARCHITECTURE.md", "CONTRIBUTING.md"])
def test_files_that_the_pages_for_contributors_name_exist(page: str) -> None:
    files = [str(path) for path in (*SOURCES, *TESTS, *ROOT.glob("docs/_hooks/*.py"))]
    named = re.findall(r"`([\w/]+\.py)`", (ROOT / page).read_text())
    assert [name for name in named if not any(f"/{name}" in file for file in files)] == []


def test_docs_import_only_from_the_public_packages() -> None:
    """Readers should not need to know which module defines a class."""
    elsewhere = re.compile(
        r"^\s*(from|import) (cutheal\.(?!systems\b(?!\.))|harness|nodecore|fixtures)", re.MULTILINE
    )
    assert [path for path in PAGES if elsewhere.search(path.read_text())] == []
