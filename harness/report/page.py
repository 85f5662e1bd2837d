"""Renders reports: the self-contained HTML timeline, its SVG image, and the index of all failures.

Text from tests and logs is untrusted and must stay text. Jinja2 escapes it, the data is embedded as JSON
without any "<", and the scripts only ever assign `textContent`.
"""

import errno
import os
from collections.abc import Iterable, Sequence
from html import escape
from pathlib import Path
from typing import NamedTuple

from markupsafe import Markup

from cutheal.files import bundle_files
from cutheal.files.own_files import is_foreign, replaceable
from cutheal.harness.faults.cut import kinds_between_nodes
from cutheal.harness.report.document import Document
from cutheal.harness.report.svg_layout import SvgLayout
from cutheal.harness.report.templates import ASSETS, environment
from cutheal.output.excerpt import printable
from cutheal.output.workflow_commands import MAX_SUMMARY_BYTES

PAGE_FILE = "report.html"
PICTURE_FILE = "report.svg"
INDEX_FILE = "index.html"

_OWN_PAGE = rb" - cutheal</title>|\.info \{ fill: #\w+ \} \.found \{"
"""What the beginning of a report, an index or an image of every release has."""

_STYLES = ("colors.css", "page.css")
_SCRIPTS = (
    "data.js",
    "text.js",
    "search.js",
    "layout.js",
    "canvas.js",
    "timeline.js",
    "clients.js",
    "arrows.js",
    "list.js",
    "key_table.js",
    "navigation.js",
    "controls.js",
)
"""These are concatenated, and share one scope. The last one starts the page."""

_LIVE_SCRIPTS = (
    "map.js",
    "partition_line.js",
    "live_status.js",
    "live_commands.js",
    "live_events.js",
    "live.js",
)


class Failed(NamedTuple):
    """A failed test: its name, its headline, its timeline as plain text, and the path of its HTML report."""

    test: str
    headline: str
    chart: str
    page: Path


def write_page(document: Document, bundle: Path, target: Path | None = None) -> Path:
    """Render the document that `build_document` built, and return the path of the report.

    Args:
        document: The content of the report.
        bundle: The bundle directory, or a file of load results.
        target: The file to write, which gets the image if its name ends in ".svg". By default both the HTML
            report and the image are written into the bundle, with a number if a name is taken.

    Raises:
        FileExistsError: The target is a file that cutheal has not written.
    """
    if target and is_foreign(target, _OWN_PAGE):
        raise FileExistsError(errno.EEXIST, "the file exists and is no report; choose another", str(target))
    directory = bundle if bundle.is_dir() else bundle.parent
    targets = (
        [target]
        if target
        else [replaceable(directory / name, _OWN_PAGE) for name in (PAGE_FILE, PICTURE_FILE)]
    )
    for path in targets:
        if path.suffix.lower() == ".svg":
            text = environment().get_template("picture.svg").render(SvgLayout(document).template_context())
        else:
            text = _render_html(document, _SCRIPTS)
        if target:
            path.write_text(text, encoding="utf-8", errors="backslashreplace")
        else:
            bundle_files.write_text(directory, path.name, text)
    return targets[0]


def live_page(*, netns: bool) -> bytes:
    """Return the web UI of a running cluster. It starts empty, and fetches its data from the control API."""
    lists = ["nodes", "faults", "leaders", "messages", "logs", "loads", "lanes", "operations", "findings"]
    empty = dict.fromkeys([*lists, "requests", "moments", "seen", "effects", "open", "leftOut"], ())
    settings = {
        "live": True,
        "test": "cutheal up",
        "headline": "Loading the cluster\u2026",
        "versions": "",
        "failed": None,
        "passed": None,
        "cuts": kinds_between_nodes(netns=netns),
    }
    return _render_html(empty | settings, (*_SCRIPTS, *_LIVE_SCRIPTS)).encode()


def write_index(directory: Path, failures: Sequence[Failed]) -> Path:
    """Write an overview of all failures into the directory that holds their bundles, and return its path."""
    rows = []
    for failure in failures:
        page = Path(os.path.relpath(failure.page, directory))
        rows.append(failure._asdict() | {"page": page, "picture": page.with_name(PICTURE_FILE)})
    path = replaceable(directory / INDEX_FILE, _OWN_PAGE)
    text = environment().get_template(INDEX_FILE).render(failures=rows)
    bundle_files.write_text(directory, path.name, text)
    return path


def github_summary(failures: Sequence[Failed]) -> str:
    """Return a job summary for GitHub Actions. GitHub strips images, so the timelines are plain text."""
    sections: list[str] = []
    size = 0
    for failure in failures:
        section = (
            f"<h3>{escape(printable(failure.headline))}</h3>\n"
            f"<p><code>{escape(printable(failure.test))}</code></p>\n"
            f"<pre>{escape(failure.chart)}</pre>\n\n"
        )
        size += len(section.encode("utf-8", errors="replace"))
        if size > MAX_SUMMARY_BYTES:
            sections.append(f"<p>and {len(failures) - len(sections)} more failed tests</p>\n")
            break
        sections.append(section)
    return "".join(sections)


def _render_html(document: Document, scripts: Iterable[str]) -> str:
    style = Markup("".join((ASSETS / name).read_text(encoding="utf-8") for name in _STYLES))
    script = Markup("\n".join((ASSETS / name).read_text(encoding="utf-8") for name in scripts))
    return environment().get_template("page.html").render(story=document, style=style, script=script)
