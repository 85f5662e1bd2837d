"""One change to a source file, and what the tests made of the change."""

from difflib import SequenceMatcher, ndiff

from msgspec import Struct, field

CONTEXT_LINES = 2


class Mutant(Struct):
    """The change is stored with its context, so that it still applies after edits elsewhere in the file."""

    path: str
    line: int
    """The first line that differs."""
    before: list[str]
    after: list[str]
    survived: list[str] = field(default_factory=list)
    """The stages that have passed."""
    killed_by: str | None = None
    flaky: list[str] = field(default_factory=list)
    """The tests whose failure could not be attributed to the mutant."""
    is_obsolete: bool = False
    """Whether the mutated lines have been edited since the sample was taken."""

    @classmethod
    def between(cls, path: str, original: str, mutated: str) -> Mutant:
        old, new = original.splitlines(keepends=True), mutated.splitlines(keepends=True)
        edits = [opcode for opcode in SequenceMatcher(None, old, new).get_opcodes() if opcode[0] != "equal"]
        _, first, _, _, _ = edits[0]
        _, _, old_end, _, new_end = edits[-1]
        start = max(0, first - CONTEXT_LINES)
        return cls(
            path, first + 1, old[start : old_end + CONTEXT_LINES], new[start : new_end + CONTEXT_LINES]
        )

    def apply(self, source: str) -> str | None:
        """Return the mutated source and update `line`, or return None if the original lines are gone."""
        lines, length = source.splitlines(keepends=True), len(self.before)
        starts = [start for start in range(len(lines)) if lines[start : start + length] == self.before]
        if not starts:
            return None
        offset = min(self.line, CONTEXT_LINES + 1)
        start = min(starts, key=lambda start: abs(start + offset - self.line))
        self.line = start + offset
        return "".join(lines[:start] + self.after + lines[start + length :])

    def diff(self) -> str:
        return "".join(line for line in ndiff(self.before, self.after) if not line.startswith("?"))
