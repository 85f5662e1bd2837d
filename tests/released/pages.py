"""Records the Python examples of the last release's manual, because a clone may lack the Git history.

python -m tests.released.pages
"""

import subprocess
from pathlib import Path

from tests.pages import ROOT, examples, examples_in
from tests.released import LAST_RELEASE

SNAPSHOT = Path(__file__).parent / "examples" / f"{LAST_RELEASE}.md"


def recorded_examples() -> dict[str, str]:
    """Return the recorded examples, each with a name for its module."""
    return {text: f"test_of_{LAST_RELEASE}_{number}" for number, text in enumerate(examples(SNAPSHOT), 1)}


def examples_in_git() -> dict[str, str]:
    """Return the examples of the last release, each with its page. Files below `tests/` are not pages."""
    names = _git("ls-tree", "-r", "--name-only", LAST_RELEASE).splitlines()
    pages = [name for name in names if name.endswith(".md") and not name.startswith("tests/")]
    return {text: page for page in pages for text in examples_in(_git("show", f"{LAST_RELEASE}:{page}"))}


def record_examples() -> None:
    """Write the examples of the last release into a file that is named after it."""
    parts = [f"`{page}`:\n\n```python\n{text}```\n" for text, page in examples_in_git().items()]
    SNAPSHOT.write_text("\n".join([f"The examples on the pages of {LAST_RELEASE}.\n", *parts]))


def _git(*words: str) -> str:
    return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True, check=True).stdout


if __name__ == "__main__":
    record_examples()
