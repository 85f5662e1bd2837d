"""`ProcessFault`, with which a pause or a kill ends with its `with` block, as any other fault does."""

from collections.abc import Callable
from dataclasses import dataclass

from cutheal.harness.machine.processes.process import ProcessState

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


@dataclass(frozen=True, slots=True, repr=False)
class ProcessFault:
    """Ends a process's condition after a block, unless the test has changed that condition by then."""

    _condition: ProcessState
    _read_condition: Callable[[], ProcessState]
    _end: Callable[[], None]

    def __repr__(self) -> str:
        return f"<{self._condition}>"

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        if self._read_condition() is self._condition:
            self._end()
