"""Reads and writes etcd's configuration file. A member that has one ignores its flags."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from cutheal.systems.config_entries import Entry, as_json, verbatim
from cutheal.systems.settings import as_text, nested, unquoted

OF_MACHINE = re.compile(
    r"""
      wal_dir | config_file | force_new_cluster | listen_\w+ | discovery\w* | proxy\w* | host_whitelist
    | log_outputs? | (enable_)?log_rotation\w* | (client|peer)_transport_security\..*
    | \w*distributed_tracing\w*
    """,
    re.VERBOSE,
)

DEFAULTS_OF_FLAGS = {"enable-grpc-gateway": True, "auto-compaction-mode": "periodic"}
"""etcd 3.4 has these only without a file."""

TLS_FLAG = re.compile(r"(peer-)?((?:client-)?(?:cert|key)-file|client-cert-auth|trusted-ca-file|auto-tls)")
LISTS = ("log-outputs", "cipher-suites")

DURATION_PART = re.compile(r"(\d+(?:\.\d+)?)(ns|us|ms|s|m|h)")
UNITS_NS = {"ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9, "m": 60 * 10**9, "h": 3600 * 10**9}


def as_member_file(entries: Iterable[Entry], flags: Mapping[str, Any]) -> str:
    """Return a file with some entries, and with the equivalent of some flags. More lines can follow it."""
    settings = {**DEFAULTS_OF_FLAGS, **{entry.name: verbatim(entry.value) for entry in entries}}
    for flag, value in flags.items():
        name = flag.lstrip("-")
        tls = TLS_FLAG.fullmatch(name)
        key = f"{tls[1] or 'client-'}transport-security.{tls[2]}" if tls else name
        settings[key] = _as_in_file(name, as_text(unquoted(value)))
    return "".join(f"{as_json(name)}: {as_json(value, None)}\n" for name, value in nested(settings).items())


def _as_in_file(name: str, text: str) -> object:
    """Return a flag's value with its type. Where etcd expects a string, it converts the others back."""
    if name in LISTS:
        return text.split(",")
    if text.lower() in ("true", "false"):
        return text.lower() == "true"
    if text.isdecimal():
        return int(text)
    if text and not DURATION_PART.sub("", text) and name != "auto-compaction-retention":
        return round(sum(float(number) * UNITS_NS[unit] for number, unit in DURATION_PART.findall(text)))
    return text
