"""Regenerates the screenshots of the HTML report that the README and the manual show.

`python -m tests.report.picture` runs the failing test of each tutorial, and takes a screenshot of its report.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from tests.interactive.conftest import chromium
from tests.pages import DOCS, examples

SIZE = {"width": 1280, "height": 800}


def take_screenshot(picture: Path, files: dict[str, str]) -> None:
    """Run pytest on these files, and save a picture of the report of their one failure."""
    with tempfile.TemporaryDirectory() as name, chromium() as browser:
        directory = Path(name)
        for file, text in files.items():
            (directory / file).write_text(text)
        command = [sys.executable, "-m", "pytest", "-q", "--tb=line", "--cutheal-bundles=bundles"]
        if subprocess.run(command, cwd=directory, check=False).returncode != 1:
            sys.exit("the test did not fail, so there is no report; try again")
        (report,) = directory.glob("bundles/*/report.html")
        page = browser.new_page(viewport=SIZE, color_scheme="light", reduced_motion="reduce")
        page.goto(report.as_uri(), wait_until="networkidle")
        page.screenshot(path=picture)
    print(picture)


def main() -> None:
    """Write the screenshots."""
    store, test, *_ = examples(DOCS / "first-test.md", "py")
    take_screenshot(DOCS / "images/first-test.png", {"store.py": store, "test_store.py": test})
    _failover, _random_faults, minimized, _fixed = examples(DOCS / "tutorial.md", "py")
    take_screenshot(DOCS / "images/report.png", {"test_writes.py": minimized})


if __name__ == "__main__":
    main()
