"""The contents that one service may have, given what its clients were told. This module has no I/O."""

from collections.abc import Sequence

from tests.integration.oracle.contents import ADDRESSES, Contents, find
from tests.integration.oracle.operations import Operation, Response


class Expectation:
    """Applies operations in the order in which they were sent, as a single correct node would.

    Usually that leaves one possibility. An operation that got no clear response adds more, because it may
    take effect at any later moment, or never.
    """

    def __init__(self) -> None:
        self.possible: set[Contents] = {None}
        self.may_go_back = False
        """Whether a known flaw of the protocol lets a node show older contents again."""
        self._timeline: list[set[Contents]] = [self.possible]
        self._in_doubt: set[Operation] = set()
        self._agreed: Contents = None

    def responses(self, operation: Operation) -> list[Response]:
        """Return the responses that would be correct."""
        return [operation.apply(contents)[1] for contents in self.possible]

    def on_response(self, operation: Operation, response: Response) -> None:
        """Apply an operation, and rule out the contents that would have led to another response."""
        outcomes = [operation.apply(contents) for contents in self.possible]
        self._advance({contents for contents, correct in outcomes if correct == response})

    def on_indeterminate(self, operation: Operation) -> None:
        self._in_doubt.add(operation)
        self._advance(self.possible)

    def allow_lost_writes(self) -> None:
        """Allow the next operation to build on the contents on which all nodes have last agreed."""
        self.may_go_back = True
        self._advance(self.possible | {self._agreed})

    def on_agreement(self, contents: Contents) -> None:
        """Fix the outcome. An operation that has not taken effect in a converged cluster never does."""
        self._in_doubt.clear()
        self._agreed = contents
        self._advance({contents})

    def out_of_order(self, seen: Sequence[Contents]) -> list[str]:
        """Return the instances for which a node went back to an older value, or showed one never written.

        A node may lag behind, and may skip values. Each instance has its own order, because the nodes merge
        their lists instance by instance.
        """
        return [name for name in ADDRESSES if not self._is_in_order(name, seen)]

    def _is_in_order(self, name: str, seen: Sequence[Contents]) -> bool:
        ahead = [{find(contents, name) for contents in moment} for moment in self._timeline]
        for entry in (find(contents, name) for contents in seen):
            positions = [position for position, entries in enumerate(ahead) if entry in entries]
            if not positions:
                return False
            if not self.may_go_back:
                ahead = ahead[positions[0] :]
        return True

    def _advance(self, possible: set[Contents]) -> None:
        while not (later := self._after_late_operations(possible)) <= possible:
            possible = possible | later
        self.possible = possible
        self._timeline.append(possible)

    def _after_late_operations(self, possible: set[Contents]) -> set[Contents]:
        return {operation.apply(contents)[0] for operation in self._in_doubt for contents in possible}
