"""Maps each endpoint to its tests. `python -m tests.nodecore.runtime.endpoints` prints the table.

The table is built from the `@pytest.mark.endpoint("GET /path", ...)` marks, so it cannot go out of date.
test_endpoints.py checks that every route has a test.
"""

import ast
import functools
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from cutheal.nodecore.web import route_table

TESTS = Path(__file__).parents[2]


ROUTES = [f"{method} {path}" for method, path in route_table.ROUTES]
"""Every route of the application, in the form that the marks use."""


@functools.cache
def endpoints() -> dict[str, list[str]]:
    """Return the tests of each marked endpoint, as `directory/file.py::test`."""
    found: dict[str, list[str]] = defaultdict(list)
    for path in sorted(TESTS.rglob("test_*.py")):
        for test, endpoint in _marks(path):
            found[endpoint].append(f"{path.relative_to(TESTS)}::{test}")
    return dict(found)


def _marks(path: Path) -> Iterator[tuple[str, str]]:
    text = path.read_text()
    for node in ast.walk(ast.parse(text)) if "mark.endpoint" in text else ():
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test"):
            for mark in node.decorator_list:
                if isinstance(mark, ast.Call) and ast.unparse(mark.func) == "pytest.mark.endpoint":
                    yield from ((node.name, ast.literal_eval(route)) for route in mark.args)


if __name__ == "__main__":
    print("| endpoint | tests |\n|---|---|")
    for route in ROUTES:
        print(f"| `{route}` | {', '.join(f'`{test}`' for test in endpoints()[route])} |")
