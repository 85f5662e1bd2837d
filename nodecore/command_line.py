"""The command-line options of a node. An option's `dest` is the `NodeConfig` field that it sets."""

import argparse
from dataclasses import fields
from typing import NoReturn

from cutheal.nodecore.config import Limits, Timings
from cutheal.nodecore.setting_values import SettingsError


class _RaisingParser(argparse.ArgumentParser):
    """A parser that raises a one-line `SettingsError` instead of printing its usage and exiting."""

    def error(self, message: str) -> NoReturn:
        raise SettingsError(f"{message} (see python -m cutheal.nodecore --help)")


def build_parser() -> argparse.ArgumentParser:
    """Return the parser. An option that is not given is None, so that it does not override the TOML file."""
    parser = _RaisingParser(
        prog="python -m cutheal.nodecore",
        description="Run one node of the nodecore service registry. The node prints one JSON line when it is "
        "ready, and logs to stderr. On SIGTERM, it finishes the requests in flight and exits. On SIGUSR1, it "
        "dumps the stacks of all threads.",
        epilog="Durations are in scaled seconds: --time-scale converts them to wall-clock seconds. "
        f"Timings: {_list_defaults(Timings)}. Limits: {_list_defaults(Limits)}. "
        "Exit status: 0 after SIGTERM or Ctrl-C, 1 if a port is in use, 2 if the configuration is invalid.",
        allow_abbrev=False,
    )
    _add_node_options(parser)
    _add_membership_options(parser)
    _add_raft_options(parser)
    return parser


def _add_node_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--name", help="name of the node in logs and call IDs (default: node)")
    add("--host", help="interface to listen on (default: 127.0.0.1)")
    add(
        "--client-port", type=int, metavar="PORT", help="port for clients; 0 picks a free one (default: 8848)"
    )
    add("--peer-port", type=int, metavar="PORT", help="port for other members (default: a free one)")
    add(
        "--address", metavar="IP:PORT", help="advertised address of this node (default: host and client port)"
    )
    add(
        "--probe-dial",
        action="append",
        metavar="INSTANCE=IP:PORT",
        help="send the health checks of an instance to another address; repeatable "
        "(at run time: PUT /cutheal/probe-dial)",
    )
    add("--time-scale", type=float, metavar="X", help="wall-clock seconds per scaled second (default: 1)")
    add("--profile", help="corrected (the default), or documented (the default with verify_by=checksums)")
    add("--log-level", metavar="LEVEL", help="debug, info, warning or error (default: info)")
    add("--config", metavar="FILE", help="read settings from a TOML file, for example client_port = 8848")
    add(
        "--set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="set a timing or limit, such as timings.verify_s=10 or limits.client_threads=8, or set "
        "verify_by=checksums to replicate by the owner's checksums as Nacos does (default: versions); "
        "repeatable",
    )


def _add_membership_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("cluster membership").add_argument
    add(
        "--member",
        dest="members",
        action="append",
        metavar="IP:PORT",
        help="a member, including this node; repeatable or comma-separated (default: run standalone)",
    )
    add(
        "--members-file",
        metavar="FILE",
        help="read the members from a cluster.conf, and reload it when it changes: one ip[:port] per line, "
        "# starts a comment, and ip:port=ip:port adds a dial address",
    )
    add("--address-server", metavar="URL", help="poll this URL for a cluster.conf every 5 seconds")
    add(
        "--dial",
        action="append",
        metavar="ADVERTISED=IP:PORT",
        help="connect to a member at another address, such as a proxy for its peer port; repeatable",
    )
    add("--identity-header", metavar="NAME", help="header that authenticates requests between members")
    add(
        "--identity-value",
        metavar="VALUE",
        help="value of the identity header, which is also the secret for Raft: a password or a Fernet key",
    )


def _add_raft_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("persistent data (CP)").add_argument
    add(
        "--raft-port",
        type=int,
        metavar="PORT",
        help="enable Raft on this port; 0 picks a free one (default: no Raft, and no persistent data)",
    )
    add(
        "--raft-dial",
        action="append",
        metavar="ADVERTISED=IP:PORT",
        help="Raft address of a member; repeatable (default: its advertised port minus 1000)",
    )
    add(
        "--raft-join",
        action="store_true",
        default=None,
        help="join a running cluster: do not become leader until the leader has added this node",
    )
    add("--data-dir", metavar="DIR", help="directory for the Raft journal and snapshot (default: in memory)")
    add(
        "--no-raft-sync",
        dest="raft_sync",
        action="store_false",
        default=None,
        help="acknowledge writes without fsync, which is faster but can lose them on power loss",
    )


def _list_defaults(table: type[Timings | Limits]) -> str:
    return ", ".join(f"{field.name} ({field.default})" for field in fields(table))
