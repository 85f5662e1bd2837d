"""Records the members that the API reference of the last release shows, in `members.txt`.

python -m tests.released.members  # replaces them with today's
"""

import inspect
import runpy
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import cutheal
from cutheal import systems
from tests.pages import DOCS

KEPT = Path(__file__).with_suffix(".txt")


def offered(name: str, exported: type | Callable[..., object]) -> Iterator[str]:
    """Yield a line for each public member of a class, or for a function: `Node.kill(self)`."""
    if not isinstance(exported, type):
        yield f"{name}{_outline(exported)}"
        return
    own = [
        kind for kind in exported.__mro__ if kind.__module__.partition(".")[0] not in sys.stdlib_module_names
    ]
    members = {member for kind in own for member in (*vars(kind), *getattr(kind, "__annotations__", ()))}
    for member in members:
        if not member.startswith("_"):
            value = inspect.getattr_static(exported, member, None)
            value = getattr(value, "__func__", value)  # unwraps a class method
            yield f"{name}.{member}{_outline(value) if inspect.isfunction(value) else ''}"


def _outline(function: Callable[..., object]) -> inspect.Signature:
    """Return the signature without annotations, and with None for every default."""
    parameters = [
        parameter.replace(
            annotation=parameter.empty,
            default=parameter.empty if parameter.default is parameter.empty else None,
        )
        for parameter in inspect.signature(function).parameters.values()  # noqa: TID251
    ]
    return inspect.Signature(parameters)


def all_offered() -> set[str]:
    """Return the lines for everything that `cutheal` and `cutheal.systems` export today."""
    exports = {name: getattr(cutheal, name) for name in cutheal.__all__}
    exports |= {f"systems.{name}": getattr(systems, name) for name in systems.__all__}
    return {
        line
        for name, exported in exports.items()
        if callable(exported) and hasattr(exported, "__name__")
        for line in offered(name, exported)
    }


def all_documented() -> set[str]:
    """Return the lines of `all_offered` without the members that the API reference hides."""
    shown_members = runpy.run_path(str(DOCS / "_hooks" / "api_reference.py"))["shown_members"]
    shown = {name: shown_members(name) for name in cutheal.__all__}

    def is_shown(line: str) -> bool:
        owner, _, member = line.partition("(")[0].partition(".")
        return shown.get(owner) is None or member in shown[owner]

    return set(filter(is_shown, all_offered()))


if __name__ == "__main__":
    KEPT.write_text("".join(f"{line}\n" for line in sorted(all_documented())))
