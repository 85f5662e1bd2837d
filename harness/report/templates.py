"""The Jinja2 environment of the HTML reports. Importing it does not load the cluster harness."""

import warnings
from functools import cache
from pathlib import Path
from typing import Any

from jinja2 import Environment, FileSystemLoader, Template

from cutheal.output.excerpt import printable

ASSETS = Path(__file__).parent / "page"


class _QuietTemplate(Template):
    """Jinja2 2 calls a deprecated function of MarkupSafe 2.0, and a project may treat warnings as errors."""

    def render(self, *args: Any, **kwargs: Any) -> str:
        """Return the rendered text."""
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "'soft_unicode' has been renamed", DeprecationWarning)
            return super().render(*args, **kwargs)


@cache
def environment() -> Environment:
    """Return the Jinja2 environment. It is shared, so that each template is compiled only once."""
    templates = Environment(loader=FileSystemLoader(ASSETS), autoescape=True, trim_blocks=True)
    templates.template_class = _QuietTemplate
    templates.filters["visible"] = _escape_control_characters
    templates.policies["json.dumps_kwargs"] = {"separators": (",", ":")}
    return templates


def _escape_control_characters(text: str) -> str:
    """Escape the characters that a browser would interpret, such as right-to-left overrides."""
    return "\n".join(map(printable, text.splitlines()))
