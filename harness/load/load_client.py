"""`LoadClient`, the argument that a load passes to the user's operation."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any

import requests

from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Program, close_api
from cutheal.harness.programs.wrapped_errors import is_error_of

ALWAYS_COUNTED = (requests.RequestException, OSError, AssertionError)
"""Exceptions that count as failed requests with any program. An AssertionError means a wrong response."""


class LoadClient:
    """One of the concurrent clients of a load.

    Example:
        def write(client):
            client.api.post("/rows", f"written by {client.number}")

        with load.run(write, clients=8):
            ...

    Attributes:
        number: The client's index, which is unique across all processes of the load.
        node: The name of the node that it calls. Clients are assigned to nodes round-robin.
        random: A generator that is seeded from the load's seed and `number`.
        request_errors: The exceptions that count as failed requests. Any other one ends the load.
    """

    def __init__(
        self, number: int, plans: Sequence[NodePlan], program: Program | ClusterPlan, seed: int
    ) -> None:
        self.number = number
        self.node = plans[number % len(plans)].name
        self.random = Random(f"{seed} client {number}")
        self.request_errors: tuple[type[Exception], ...] = (*program.no_answer, *ALWAYS_COUNTED)
        self._plans: Mapping[str, NodePlan] = {plan.name: plan for plan in plans}
        self._program = program
        self._apis: dict[str, Any] = {}

    @property
    def nodes(self) -> tuple[str, ...]:
        """The names of the load's nodes. Without `nodes=`, these are all, in the cluster's order."""
        return tuple(self._plans)

    @property
    def api(self) -> Any:
        """This client's connection to its node. Like `node.api`, it is not affected by network faults."""
        return self.api_of(self.node)

    def api_of(self, node: str) -> Any:
        """Return this client's connection to the node with the given name."""
        if node not in self._apis:
            self._apis[node] = self._program.connect(self._plans[node])
        return self._apis[node]

    def _is_failed_request(self, error: Exception) -> bool:
        # The program is asked again, because a framework may import its driver only in the first call.
        return is_error_of(error, (*self.request_errors, *self._program.no_answer))

    def prepare(self) -> None:
        """Connect in advance, because an asynchronous operation cannot wait for an asynchronous `connect`."""
        with suppress(Exception):  # the operation's first use of `api` raises it again, and counts it
            self.api_of(self.node)

    def close(self) -> None:
        """Close the client's connections."""
        for api in self._apis.values():
            close_api(api)


LoadOperation = Callable[[LoadClient], object]
