"""One story, played through certain nodes on a service of its own."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import groupby

from cutheal import ApiError, Node, Unreachable
from tests.integration.oracle.contents import Contents, describe
from tests.integration.oracle.expectation import Expectation
from tests.integration.oracle.operations import OK, DeleteService, Operation, Register, Response
from tests.integration.oracle.stories import Story

__tracebackhide__ = True


@dataclass(eq=False)
class Case:
    service: str
    story: Story
    through: Node
    elsewhere: Node
    is_ephemeral: bool
    expectation: Expectation = field(default_factory=Expectation)
    log: list[str] = field(default_factory=list)
    """The requests of the story and their responses, for the message of a failure."""

    @property
    def steps(self) -> list[tuple[Node, Operation]]:
        steps = [(self.through, operation) for operation in self.story.first]
        if self.story.elsewhere:
            steps.append((self.elsewhere, self.story.elsewhere))
        return steps

    def send(self, node: Node, operation: Operation) -> bool:
        """Send an operation once, and check the response. Return False if the node could not serve it."""
        try:
            response = operation.send(node.api, self.service, ephemeral=self.is_ephemeral)
        except (ApiError, Unreachable) as error:
            if _is_unavailable(error):
                outcome = "refused" if error.is_definite else "indeterminate"
                self.log.append(f"{node.name}: {operation} -> {outcome}: {str(error)[:60]}")
                if not error.is_definite:
                    self.expectation.on_indeterminate(operation)
                return False
            response = error.status
        self.log.append(f"{node.name}: {operation} -> {response}")
        if response not in (correct := self.expectation.responses(operation)):
            raise AssertionError(self.explain(f"{node.name} responded with {response}, not {correct[0]}"))
        self._on_response(node, operation, response)
        return True

    def on_agreement(self, contents: Contents) -> None:
        self.expectation.on_agreement(contents)

    def explain(self, problem: str, held: Mapping[str, Contents] | None = None) -> str:
        """Describe a problem, with the requests that have led to it and with what each node holds."""
        lines = [f"{self.service}: {problem}", f"at first: {describe(self.story.initial or None)}"]
        lines += [line for line, _repeats in groupby(self.log)]
        lines.append("expected: " + " or ".join(sorted(map(describe, self.expectation.possible))))
        lines += [f"{holder}: {describe(contents)}" for holder, contents in (held or {}).items()]
        return "\n  ".join(lines)

    def _on_response(self, _node: Node, operation: Operation, response: Response) -> None:
        self.expectation.on_response(operation, response)


@dataclass(eq=False)
class DocumentedCase(Case):
    """A case of ephemeral data under the `documented` profile, which promises less in two ways."""

    _owners: set[str] = field(default_factory=set)
    """The nodes that have acted as the service's owner since all nodes have last agreed."""

    def on_agreement(self, contents: Contents) -> None:
        super().on_agreement(contents)
        self._owners.clear()

    def _on_response(self, node: Node, operation: Operation, response: Response) -> None:
        owner = node.api.responsible(self.service)
        if isinstance(operation, DeleteService) and response == OK and owner != node.address:
            self.expectation.may_go_back = True  # The service returns to this node from its owner (R25).
            return
        self._owners.add(owner)
        if isinstance(operation, Register) and len(self._owners) > 1:
            self.expectation.allow_lost_writes()  # The second owner's list replaces that of the first.
        super()._on_response(node, operation, response)


def _is_unavailable(error: ApiError | Unreachable) -> bool:
    """Return whether a client would try again (R21)."""
    return isinstance(error, Unreachable) or error.status == 503 or "invalid redirect" in error.message
