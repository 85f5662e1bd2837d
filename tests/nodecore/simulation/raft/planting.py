"""Plants a mistake into loaded code for the duration of a `with` block (mutation testing)."""

import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from textwrap import indent
from types import CodeType
from typing import Any


@dataclass(frozen=True, slots=True)
class Edit:
    """Replaces text that occurs exactly once in the source of a function or method."""

    function: Callable[..., Any]
    correct: str
    wrong: str

    def compile(self) -> CodeType:
        source = inspect.getsource(self.function)
        name = self.function.__qualname__
        assert source.count(self.correct) == 1, f"{name} must contain this exactly once: {self.correct}"
        # The wrapper makes the indentation of methods and of functions equally valid.
        wrapped = "if True:\n" + indent(source.replace(self.correct, self.wrong), " ")
        module = compile(wrapped, f"<{name} with a planted mistake>", "exec")
        return next(code for code in module.co_consts if isinstance(code, CodeType))


@contextmanager
def planted(*edits: Edit) -> Iterator[None]:
    """Swap the code of the edited functions, so that every existing reference to them runs the mistake."""
    originals = [(edit.function, edit.function.__code__) for edit in edits]
    try:
        for edit in edits:
            edit.function.__code__ = edit.compile()
        yield
    finally:
        for function, code in originals:
            function.__code__ = code
