"""A program without processes, whose API records how it is used."""

from dataclasses import dataclass, field
from typing import Any

from cutheal.harness.programs.node_plan import NodePlan


class Refused(Exception):
    """Raised by this program's API when it gets no response."""


@dataclass
class Api:
    node: str
    is_open: bool = True

    def close(self) -> None:
        self.is_open = False


@dataclass
class FakeProgram:
    """The part of a program that a load client uses."""

    name: str = "fake"
    no_answer: tuple[type[Exception], ...] = (Refused,)
    apis: list[Api] = field(default_factory=list)

    def connect(self, plan: NodePlan) -> Any:
        self.apis.append(Api(plan.name))
        return self.apis[-1]


def node_plans(count: int) -> list[NodePlan]:
    addresses = [f"127.0.0.1:{port}" for port in range(1, count + 1)]
    return [
        NodePlan(
            name=f"s{number}",
            client_address=address,
            peer_address=address,
            members=tuple(addresses),
            dial=(),
            time_scale=0.05,
        )
        for number, address in enumerate(addresses, 1)
    ]
