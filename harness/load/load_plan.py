"""The parameters of a load, and the schedule of requests that follows from them."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import accumulate, count
from random import Random

from cutheal.outcomes.errors import CuthealError

__tracebackhide__ = True  # an error is shown at the test's own line; --full-trace shows these frames too

CLIENTS_MAX = 512
RATE_MAX = 100_000.0

CONSTANT = "constant"
"""Requests are evenly spaced, as in wrk2."""
POISSON = "poisson"
"""The gaps between requests are exponentially distributed, as with many independent users."""
ARRIVALS = (CONSTANT, POISSON)


class BadLoad(CuthealError, ValueError):
    """An argument of a load is invalid, or its result was read before it had ended.

    Example:
        with pytest.raises(BadLoad):
            load.run(operation, clients=0)
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadPlan:
    """The validated parameters of a load.

    Example:
        LoadPlan(clients=8, rate_per_real_s=200)

    Args:
        clients: The number of concurrent clients. Each has its own connection and one request at a time.
        rate_per_real_s: Requests per wall-clock second, over all clients (an open loop). With None, each
            client sends its next request as soon as it has a response (a closed loop).
        arrivals: How an open loop spaces its requests: "constant" or "poisson".
        seed: Seeds the Poisson gaps and each client's `random`.

    Raises:
        BadLoad: A value is out of range.
    """

    clients: int = 4
    rate_per_real_s: float | None = None
    arrivals: str = CONSTANT
    seed: int = 0

    def __post_init__(self) -> None:
        if type(self.clients) is not int or not 1 <= self.clients <= CLIENTS_MAX:
            raise BadLoad(f"clients: expected an integer from 1 to {CLIENTS_MAX}, got {self.clients!r}")
        rate = self.rate_per_real_s
        if rate is not None and (type(rate) not in (int, float) or not 0 < rate <= RATE_MAX):
            raise BadLoad(
                f"rate_per_real_s: expected a number above 0, at most {RATE_MAX:g}, or None, got {rate!r}"
            )
        if self.arrivals not in ARRIVALS:
            raise BadLoad(f"arrivals: expected one of {', '.join(ARRIVALS)}, got {self.arrivals!r}")

    @property
    def is_open(self) -> bool:
        """Whether this is an open loop, in which requests follow a schedule regardless of the responses."""
        return self.rate_per_real_s is not None


def scheduled_times_s(plan: LoadPlan, client: int) -> Iterator[float]:
    """Yield the times of one client's requests in an open loop, in wall-clock seconds since the start.

    A late response does not shift the schedule. The next request is sent late, and its latency counts from
    its scheduled time, which avoids coordinated omission. Each client has a schedule of its own, so the
    requests that a stuck node delays are charged to that node.
    """
    rate = plan.rate_per_real_s
    assert rate is not None, "a closed loop has no schedule"
    if plan.arrivals == POISSON:
        random = Random(f"{plan.seed} {client}")
        return accumulate(random.expovariate(rate / plan.clients) for _ in count())
    return ((client + turn * plan.clients) / rate for turn in count())
