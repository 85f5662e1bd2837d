"""The assembly of a `NodeConfig` from the command line and an optional TOML file.

Command-line options override the file. Nothing is silently ignored: an unknown, invalid or contradictory
setting raises a one-line `SettingsError`.
"""

import argparse
import re
from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from cutheal.files.text_files import UnreadableFile, read_toml
from cutheal.nodecore.command_line import build_parser
from cutheal.nodecore.config import Limits, NodeConfig, Profile, Timings, VerifyBy
from cutheal.nodecore.setting_values import SettingsError, override_numbers, parse_host_port, parse_setting

CONFIG_MAX_MIB = 4

_SETTING_NAMES = frozenset(field.name for field in fields(NodeConfig))
_DIAL_OPTIONS = {"dial": "--dial", "raft_dial": "--raft-dial", "probe_dial": "--probe-dial"}
_HEADER_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")

# Each row (shorter, longer, factor) requires that shorter * factor < longer.
_RAFT_TIMING_CONSTRAINTS = (
    ("raft_append_s", "raft_election_min_s", 3),
    ("raft_election_min_s", "raft_election_max_s", 1),
    ("raft_append_s", "raft_fallback_s", 1),
    ("raft_election_max_s", "raft_connection_s", 1),
)

_PARSER = build_parser()  # It is built at import time, so that forked nodes inherit it.


def parse(argv: Sequence[str]) -> NodeConfig:
    """Return the configuration from command-line arguments and the `--config` file.

    Example:
        parse(["--name", "s1", "--set", "timings.verify_s=10"])

    Raises:
        SettingsError: A setting is invalid.
        SystemExit: The arguments include `--help`.
    """
    arguments = _PARSER.parse_args(argv)
    settings = _read_file(arguments.config) if arguments.config else {}
    settings |= _read_arguments(arguments)
    assignments = dict(_split_assignment(text, "--set") for text in arguments.set)
    if "verify_by" in assignments:
        settings["verify_by"] = assignments.pop("verify_by")
    config = _build_config(settings, assignments)
    _check_consistency(config)
    if config.address:
        return replace(config, address=parse_host_port("address", config.address))
    return config


def check_raft(config: NodeConfig) -> None:
    """Check the Raft settings. Call this after the member list has been fetched.

    Raises:
        SettingsError: Raft options lack `raft_port`, the members have no secret, or timings conflict.
    """
    if config.raft_port is None:
        if config.raft_dial or config.raft_join or config.data_dir is not None:
            raise SettingsError("raft_dial, raft_join and data_dir require raft_port, which enables Raft")
        return
    if len(config.members) > 1 and not config.identity_value:
        raise SettingsError(
            "Raft with several members requires identity_header and identity_value, because the value is "
            "the secret that encrypts Raft connections"
        )
    timings = config.timings.scaled(config.time_scale)
    for shorter, longer, factor in _RAFT_TIMING_CONSTRAINTS:
        if not getattr(timings, shorter) * factor < getattr(timings, longer):
            multiple = f"{factor} times " if factor > 1 else ""
            raise SettingsError(f"timings.{longer} must be more than {multiple}timings.{shorter}")


def _read_file(path: str) -> dict[str, Any]:
    try:
        settings = read_toml(Path(path), max_mib=CONFIG_MAX_MIB)
    except UnreadableFile as error:
        raise SettingsError(f"config {error}") from error
    unknown = sorted(set(settings) - _SETTING_NAMES)
    if unknown:
        known = ", ".join(sorted(_SETTING_NAMES))
        raise SettingsError(f"config {path}: unknown setting {unknown[0]!r}; choose from {known}")
    return settings


def _read_arguments(arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the options that were given, in the same shape as in a TOML file."""
    settings = {
        name: value for name, value in vars(arguments).items() if value is not None and name in _SETTING_NAMES
    }
    if "members" in settings:
        settings["members"] = [member for text in settings["members"] for member in text.split(",") if member]
    for name, option in _DIAL_OPTIONS.items():
        if name in settings:
            settings[name] = dict(_split_assignment(text, option) for text in settings[name])
    return settings


def _split_assignment(text: str, option: str) -> tuple[str, str]:
    left, separator, right = text.partition("=")
    if not (left and separator and right):
        raise SettingsError(f"{option}: expected LEFT=RIGHT, got {text!r}")
    return left, right


def _build_config(settings: Mapping[str, object], assignments: Mapping[str, str]) -> NodeConfig:
    tables = _read_tables(settings, assignments)
    values: dict[str, Any] = {"name": "node"}
    for name, value in settings.items():
        if name not in tables:
            values[name] = parse_setting(name, value)
    if values.get("verify_by") is VerifyBy.CHECKSUMS:
        values.setdefault("profile", Profile.DOCUMENTED)
    timings = override_numbers(Timings(), tables["timings"], "timings")
    limits = override_numbers(Limits(), tables["limits"], "limits")
    return NodeConfig(**values, timings=timings, limits=limits)


def _read_tables(
    settings: Mapping[str, object], assignments: Mapping[str, str]
) -> dict[str, dict[str, object]]:
    """Return the `timings` and `limits` tables of the file, with the `--set` assignments applied."""
    tables = {}
    for section in ("timings", "limits"):
        table = settings.get(section, {})
        if not isinstance(table, dict):
            raise SettingsError(f"{section}: expected a table of numbers, got {table!r}")
        tables[section] = dict(table)
    for name, value in assignments.items():
        section, _, field_name = name.partition(".")
        if section not in tables:
            raise SettingsError(f"--set: expected timings.NAME, limits.NAME or verify_by, got {name}")
        try:
            tables[section][field_name] = float(value)
        except ValueError as error:
            raise SettingsError(f"{name}: expected a number, got {value!r}") from error
    return tables


def _check_consistency(config: NodeConfig) -> None:
    for name in ("name", "host"):
        if not getattr(config, name):
            raise SettingsError(f"{name} must not be empty")
    if config.verify_by is VerifyBy.CHECKSUMS and config.profile is Profile.CORRECTED:
        raise SettingsError(
            "verify_by=checksums requires the profile documented: corrected needs versions to merge lists"
        )
    member_sources = (
        bool(config.members),
        config.members_file is not None,
        config.address_server is not None,
    )
    if sum(member_sources) > 1:
        raise SettingsError("members, members_file and address_server are mutually exclusive; set only one")
    if config.address_server is not None and not _is_plain_http_url(config.address_server):
        raise SettingsError(
            f"address_server: expected http://HOST[:PORT]/PATH, got {config.address_server!r}"
        )
    if config.identity_value and not config.identity_header:
        raise SettingsError("identity_value requires identity_header, the name of the header that carries it")
    if config.identity_header is not None and not _HEADER_NAME.fullmatch(config.identity_header):
        raise SettingsError(
            f"identity_header: expected the name of an HTTP header, got {config.identity_header!r}"
        )


def _is_plain_http_url(url: str) -> bool:
    if not url.isascii() or " " in url:
        return False
    try:
        parts = urlsplit(url)
        return parts.scheme == "http" and bool(parts.hostname) and parts.port != 0 and "@" not in parts.netloc
    except ValueError:
        return False
