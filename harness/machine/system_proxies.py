"""Reads the HTTP proxies in the settings of macOS, which Python's clients use if no variable names any."""

from cutheal.harness.machine.kernel import linux


def system_proxy_variables() -> dict[str, str]:
    """Return the variables that have the effect of those settings. On Linux, there are none."""
    if linux.LINUX:
        return {}
    import _scproxy  # type: ignore[import-not-found]  # noqa: PLC0415 - only macOS has it

    variables = {f"{scheme}_proxy": url for scheme, url in _scproxy._get_proxies().items()}  # noqa: SLF001 - as urllib does
    if variables:
        exempt_hosts = _scproxy._get_proxy_settings().get("exceptions") or ()  # noqa: SLF001
        variables["no_proxy"] = ",".join(host.removeprefix("*") for host in exempt_hosts if host)
    return variables
