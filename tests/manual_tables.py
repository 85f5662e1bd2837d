"""Generates the manual's tables of cases, options, scenarios and systems from the code.

    python -m tests.manual_tables

Each table replaces the one that has the same header, so the text around it is written by hand.
"""

import re
import sys
from collections.abc import Sequence
from typing import NamedTuple

from cutheal.fixtures.configuration.options import OPTIONS, SWEEP_OPTIONS, YES_OR_NO, Option
from cutheal.harness.cluster.replication import rounds, scenarios
from cutheal.outcomes.verdicts import Case
from cutheal.systems import BY_NAME, ReadyMade
from tests.pages import DOCS

Row = Sequence[str]


class Table(NamedTuple):
    page: str
    header: Row
    rows: Sequence[Row]

    def text(self) -> str:
        rows = [self.header, ["--"] * len(self.header), *self.rows]
        return "".join(f"| {' | '.join(row)} |\n" for row in rows)

    def written_into(self, page: str) -> str:
        header = self.text().partition("\n")[0]
        written, count = re.subn(rf"(?m)^{re.escape(header)}\n(?:\|.*\n)+", lambda _: self.text(), page)
        assert count == 1, f"{self.page} needs exactly one table with the header {header}"
        return written


def capitalized(text: str) -> str:
    return text[0].upper() + text[1:]


def sentences_of(documented: object) -> list[str]:
    """Return the sentences of a docstring, without their periods."""
    return re.split(r"\.(?: |$)", " ".join(str(documented.__doc__).split()))


def option_row(option: Option) -> Row:
    value = f"[={option.metavar}]" if option.implicit else f"={option.metavar}"
    usage = option.flag if option.metavar == YES_OR_NO else option.flag + value
    return f"`{usage}`", f"`{option.short}`" if option.short else "", capitalized(option.description)


def scenario_row(name: str) -> Row:
    """Read the docstring of the module in `rounds` that has the scenario's name, or of its first round."""
    run = scenarios.BY_NAME[name].run
    first_round = run if callable(run) else run[0]
    summary, *others = sentences_of(sys.modules.get(f"{rounds.__name__}.{name}", first_round))
    bugs = [text.removeprefix("This finds ") for text in others if text.startswith("This finds ")]
    assert len(bugs) == 1, f'The docstring of {name} needs one sentence that begins with "This finds"'
    return f"`{name}`", summary, capitalized(bugs[0])


def system_row(name: str, system: type[ReadyMade]) -> Row:
    modules = [sys.modules[base.__module__] for base in system.__mro__]
    software = next(module.SOFTWARE for module in modules if hasattr(module, "SOFTWARE"))
    products = filter(None, (software, software.fork))
    oldest = ", or ".join(f"{each.name} {'.'.join(map(str, each.oldest))}".strip() for each in products)
    return f"`{system.__name__}`", f"`{name}`", sentences_of(system)[0], oldest, f"`{software.install}`"


def tables() -> list[Table]:
    steps = ("What it does", "What it finds")
    short = [name for name in scenarios.BY_NAME if name not in scenarios.LONG_SCENARIOS]
    return [
        Table("cases.md", ("Case", "Is a", "Meaning"), [(f"`{c.label}`", c.rating, c.meaning) for c in Case]),
        Table("pytest.md", ("Option", "Short form", "Meaning"), [option_row(each) for each in OPTIONS]),
        Table("pytest.md", ("Option", "Meaning"), [option_row(each)[::2] for each in SWEEP_OPTIONS]),
        Table("replication.md", ("Scenario", *steps), [scenario_row(name) for name in short]),
        Table("replication.md", ("Long scenario", *steps), [*map(scenario_row, scenarios.LONG_SCENARIOS)]),
        Table(
            "systems.md",
            ("Class", "`cutheal up`", "By default", "Oldest version", "Install"),
            [system_row(name, system) for name, system in BY_NAME.items()],
        ),
    ]


if __name__ == "__main__":
    for table in tables():
        path = DOCS / "reference" / table.page
        path.write_text(table.written_into(path.read_text()))
