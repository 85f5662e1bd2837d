"""Regenerates the screenshot of the HTML report that the README and the manual show.

`python -m tests.report.picture` runs the tutorial's minimized test, which loses a write, and takes a
screenshot of its report.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from tests.interactive.conftest import chromium
from tests.pages import DOCS, examples

PICTURE = DOCS / "images" / "report.png"
SIZE = {"width": 1280, "height": 800}


def main() -> None:
    """Write the screenshot."""
    _failover, _random_faults, minimized, _fixed = examples(DOCS / "tutorial.md", "py")
    with tempfile.TemporaryDirectory() as name, chromium() as browser:
        directory = Path(name)
        (directory / "test_writes.py").write_text(minimized)
        command = [sys.executable, "-m", "pytest", "-q", "--tb=line", "--cutheal-bundles=bundles"]
        if subprocess.run(command, cwd=directory, check=False).returncode != 1:
            sys.exit("the test did not fail, so there is no report; try again")
        (report,) = directory.glob("bundles/*/report.html")
        page = browser.new_page(viewport=SIZE, color_scheme="light", reduced_motion="reduce")
        page.goto(report.as_uri(), wait_until="networkidle")
        page.screenshot(path=PICTURE)
    print(PICTURE)


if __name__ == "__main__":
    main()
