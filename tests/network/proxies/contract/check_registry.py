"""Discovers the checks of the contract, and runs one against a backend.

A check is a function whose only parameter is `server`, and which raises AssertionError on a violation. Every
backend must pass `basic_checks`. The fake that never affects traffic must fail `fault_checks`.
"""

import inspect
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from types import ModuleType

from cutheal.execution.signatures import signature_of
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from tests.network.proxies.contract.backend import Server
from tests.network.proxies.contract.basic_checks import concurrency, forwarding, http_protocol
from tests.network.proxies.contract.fault_checks import (
    bandwidth_toxic,
    closing_toxics,
    disabled_proxy,
    latency_toxic,
    slicer_toxic,
    timeout_toxic,
    toxicity,
)

BASIC_MODULES: Sequence[ModuleType] = (http_protocol, forwarding, concurrency)
FAULT_MODULES: Sequence[ModuleType] = (
    disabled_proxy,
    timeout_toxic,
    latency_toxic,
    bandwidth_toxic,
    closing_toxics,
    slicer_toxic,
    toxicity,
)

DEAF = "deaf"
TRIES = 3
"""A stall of the machine can make the fake look as if it added latency, but not three times in a row."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """One check. `needs_faults` is true if it depends on a toxic or a disabled proxy having an effect."""

    topic: str
    name: str
    needs_faults: bool
    run: Callable[[Server], None]

    def __str__(self) -> str:
        return f"{self.topic}.{self.name}"


def checks() -> list[Check]:
    return [
        check
        for modules, needs_faults in ((BASIC_MODULES, False), (FAULT_MODULES, True))
        for check in _checks_in(modules, needs_faults=needs_faults)
    ]


def must_fail(check: Check, server: Server) -> bool:
    """Return whether this backend is expected to fail the check."""
    return check.needs_faults and server.name == DEAF


def verify(check: Check, server: Server) -> None:
    """Run a check and clean up.

    Raises:
        AssertionError: the backend violates the contract, or passes a check that it must fail.
    """
    if not must_fail(check, server):
        _run(check, server)
        return
    for _ in range(TRIES):
        try:
            _run(check, server)
        except AssertionError:
            return
    raise AssertionError(f"{check} passes on the {server.name} server, but must fail")


def _run(check: Check, server: Server) -> None:
    try:
        check.run(server)
    finally:
        _clean_up(server)


def _clean_up(server: Server) -> None:
    """Clean up after a check. A backend that no longer responds is killed, so that it gets replaced."""
    try:
        server.clean_up()
    except LinkServerDied:
        server.process.kill()
        server.process.wait()
        raise


def _checks_in(modules: Sequence[ModuleType], *, needs_faults: bool) -> Iterator[Check]:
    for module in modules:
        topic = module.__name__.rsplit(".", 1)[1]
        for name, function in vars(module).items():
            if _is_check(function, module):
                yield Check(topic=topic, name=name, needs_faults=needs_faults, run=function)


def _is_check(value: object, module: ModuleType) -> bool:
    return (
        inspect.isfunction(value)
        and value.__module__ == module.__name__
        and list(signature_of(value).parameters) == ["server"]
    )
