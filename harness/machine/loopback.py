"""Exempts loopback from an HTTP proxy that is set in the environment or the system, as in many companies.

A node that honors `http_proxy` would send requests for its peers to that proxy. No cut would affect them, and
the proxy's responses would look like the peer's.
"""

import os
from collections.abc import MutableMapping

from cutheal.harness.machine.system_proxies import system_proxy_variables

LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "127.0.0.0/8")
NO_PROXY_VARIABLES = ("no_proxy", "NO_PROXY")
"""Programs differ in which of the two spellings they read."""


def exempt_loopback_from_proxy(environment: MutableMapping[str, str] = os.environ) -> None:
    """Add loopback to `no_proxy` if a proxy is configured. This process and its future children see it."""
    if not any(name.lower().endswith("_proxy") for name in environment):
        # Setting `no_proxy` alone would turn the system's proxies off for all other hosts too.
        environment.update(system_proxy_variables())
    has_proxy = any(
        name.lower().endswith("_proxy") and name not in NO_PROXY_VARIABLES for name in environment
    )
    if not has_proxy:
        return
    # Setting one spelling must not hide the exemptions that the user has listed in the other.
    fallback = environment.get("no_proxy") or environment.get("NO_PROXY") or ""
    for name in NO_PROXY_VARIABLES:
        listed = (environment.get(name) or fallback).split(",")
        if listed == ["*"]:  # It exempts every host, but only as the whole value.
            environment[name] = "*"
            continue
        hosts = [host for host in (*listed, *LOOPBACK_HOSTS) if host]
        environment[name] = ",".join(dict.fromkeys(hosts))
