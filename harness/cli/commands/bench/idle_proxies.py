"""Proxies that carry no traffic, for timing the Toxiproxy API calls behind a cut and a heal."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import product

from cutheal.harness.cli.commands.bench.measuring import duration_ms
from cutheal.harness.network.proxies.toxiproxy_api import (
    Proxy,
    Toxic,
    ToxiproxyApi,
    add_toxic,
    delete_proxy,
    remove_toxic,
)


@contextmanager
def idle_proxies(api: ToxiproxyApi, count: int) -> Iterator[list[str]]:
    """Create proxies that no client uses, yield their names, and delete them afterwards."""
    names = [f"mesh-{number}" for number in range(count)]
    upstream = api.api_address
    api.populate([Proxy(name=name, listen="127.0.0.1:0", upstream=upstream, enabled=True) for name in names])
    try:
        yield names
    finally:
        api.batch([delete_proxy(name) for name in names])


def add_and_remove_toxics_ms(api: ToxiproxyApi, proxies: Sequence[str]) -> tuple[float, float]:
    """Add a blackhole toxic to both streams of each proxy, remove them all, and return both durations."""
    toxics = [
        (proxy, Toxic(name=stream, type="timeout", stream=stream, attributes={"timeout": 0}))
        for proxy, stream in product(proxies, ("upstream", "downstream"))
    ]
    add_calls = [add_toxic(proxy, toxic) for proxy, toxic in toxics]
    remove_calls = [remove_toxic(proxy, toxic.name) for proxy, toxic in toxics]
    add_ms = duration_ms(lambda: api.batch(add_calls))
    remove_ms = duration_ms(lambda: api.batch(remove_calls))
    return add_ms, remove_ms
