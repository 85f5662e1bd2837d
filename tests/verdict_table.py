"""Generates the manual's table of cases from the code.

python -m tests.verdict_table
"""

import re

from cutheal.outcomes.verdicts import Case
from tests.pages import DOCS

PAGE = DOCS / "reference" / "cases.md"
TABLE = re.compile(r"^\| Case \|.*\n(?:\|.*\n)+", re.MULTILINE)


def generated_page() -> str:
    """Return the page with a table that has today's cases."""
    rows = [f"| `{case.label}` | {case.rating} | {case.meaning} |\n" for case in Case]
    return TABLE.sub("".join(["| Case | Is a | Meaning |\n| -- | -- | -- |\n", *rows]), PAGE.read_text())


if __name__ == "__main__":
    PAGE.write_text(generated_page())
