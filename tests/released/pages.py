"""Records the Python examples of a release's documentation, because a clone may lack the Git history.

python -m tests.released.pages [COMMIT]
"""

import subprocess
import sys
from pathlib import Path

from tests.pages import ROOT, examples_in
from tests.released import LAST_RELEASE

KEPT = Path(__file__).parent / "examples"


def of_releases() -> dict[str, str]:
    """Return the examples of all releases, each with a name that is a valid file name."""
    return {
        text: f"test_of_{path.stem}_{number}"
        for path in sorted(KEPT.glob("*.md"))
        for number, text in enumerate(examples_in(path.read_text()), 1)
    }


def keep(commit: str) -> None:
    """Write the examples of this commit's pages into a file that is named after it."""
    names = [name for name in _git("ls-tree", "-r", "--name-only", commit).split() if name.endswith(".md")]
    pages = {name: examples_in(_git("show", f"{commit}:{name}")) for name in names}
    parts = [f"`{name}`:\n\n```python\n{text}```\n" for name, texts in pages.items() for text in texts]
    (KEPT / f"{commit}.md").write_text("\n".join([f"The examples of {commit}'s pages.\n", *parts]))


def _git(*words: str) -> str:
    return subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True, check=True).stdout


if __name__ == "__main__":
    keep(*sys.argv[1:] or [LAST_RELEASE])
