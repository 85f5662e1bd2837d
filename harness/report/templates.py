"""The Jinja2 environment of the HTML reports. Importing it does not load the cluster harness."""

from functools import cache
from pathlib import Path

from jinja2 import Environment, FileSystemLoader

from cutheal.harness.excerpt import printable

ASSETS = Path(__file__).parent / "page"


@cache
def environment() -> Environment:
    """Return the Jinja2 environment. It is shared, so that each template is compiled only once."""
    templates = Environment(loader=FileSystemLoader(ASSETS), autoescape=True, trim_blocks=True)
    templates.filters["visible"] = _escape_control_characters
    templates.policies["json.dumps_kwargs"] = {"separators": (",", ":")}
    return templates


def _escape_control_characters(text: str) -> str:
    """Escape the characters that a browser would interpret, such as right-to-left overrides."""
    return "\n".join(map(printable, text.splitlines()))
