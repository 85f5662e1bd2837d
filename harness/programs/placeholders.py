"""Placeholders such as `{port}` and `{links[s2]}` in commands, environment variables and files.

The syntax is that of `str.format`, and the values come from a node's plan.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from string import Formatter

from msgspec import Struct

from cutheal.harness.programs.node_plan import Address, NodePlan
from cutheal.harness.programs.protocol import ProgramError

PLAN_ATTRIBUTES = (
    "name",
    "host",
    "port",
    "peer_port",
    "address",
    "data_dir",
    "config",
    "time_scale",
)
"""The placeholders whose value is the plan's attribute of the same name."""

NAMES = (*PLAN_ATTRIBUTES, "links", "peers", "members", "listen", "advertise", "nodes")

_OF_SYSTEM = r"(?:url|addresses|primary_url|primary_address)\[[^][{}]*\]"
"""The start of `{url[db]}` or `{addresses[db]}`. Without a key, or after `$`, both are shell variables."""

_PORT_NAME = re.compile(r"(?:(?:listen|advertise)|nodes\[[^\]]*\])\[([^\]]*)\]")
"""Captures `gossip` in `listen[gossip]`, `advertise[gossip]` and `nodes[s2][gossip]`."""

_KNOWN_PLACEHOLDER = re.compile(
    rf"(?<!\{{)((?:\{{(?:{'|'.join(NAMES)})|(?<!\$)\{{{_OF_SYSTEM})(?:\[[^][{{}}]*\]|\.\w+)*\}})"
)
_POSSIBLE_TYPO = re.compile(r"(?<![${])\{[A-Za-z_]\w*[\w.[\]]*\}")
"""Matches what looks like a placeholder, but not a shell variable such as `${HOME}`."""


class Addresses(Struct, frozen=True):
    """The value of `{listen}`, `{advertise}` or `{nodes[s2]}`: a main address, and one per named port."""

    by_port: Mapping[str, str]

    def __str__(self) -> str:
        return self.by_port[""]

    def __getitem__(self, port: str) -> Address:
        return Address(self.by_port[port])

    @property
    def host(self) -> str:
        """The host of the main address."""
        return self[""].host

    @property
    def port(self) -> int:
        """The port of the main address."""
        return self[""].port


class AddressList(tuple[Address, ...]):
    """The value of `{addresses[db]}`, which has commas between the addresses unless it is indexed."""

    __slots__ = ()

    def __str__(self) -> str:
        return ",".join(self)


class Links(dict[str, Address]):
    """The value of `{links}`, which is "s2=ADDRESS,s3=ADDRESS". An index may also name a removed node."""

    def __init__(self, plan: NodePlan) -> None:
        super().__init__({**plan.former_links, **plan.links})
        self._present = plan.links

    def __str__(self) -> str:
        return ",".join(f"{name}={address}" for name, address in self._present.items())


def find(template: str) -> list[str]:
    """Return the placeholders of a template without their braces, such as `links[s2].port`.

    Raises:
        ProgramError: The braces are unbalanced.
    """
    try:
        return [name for _, name, _, _ in Formatter().parse(template) if name is not None]
    except ValueError as error:
        raise ProgramError(f"{template!r}: {error}; write a literal brace twice") from None


def root(placeholder: str) -> str:
    """Return a placeholder without its index and attributes: `links` for `links[s2].port`."""
    return re.split(r"[.[]", placeholder, maxsplit=1)[0]


def named_ports(templates: Iterable[str]) -> dict[str, int]:
    """Return the port names that templates refer to, each with the number 0, which means any free port."""
    matches = (_PORT_NAME.match(placeholder) for template in templates for placeholder in find(template))
    return dict.fromkeys(sorted(match[1] for match in matches if match), 0)


def check(template: str) -> None:
    """Raise ProgramError if a template has an unknown placeholder."""
    for placeholder in find(template):
        is_of_system = re.match(_OF_SYSTEM, placeholder) and f"${{{placeholder}" not in template
        if root(placeholder) not in NAMES and not is_of_system:
            raise _unknown_placeholder(f"{{{placeholder}}}", template)


def fill(template: str, plan: NodePlan) -> str:
    """Fill in the placeholders for one node.

    Raises:
        ProgramError: The node has no such link, port or setting. The message quotes the line.
    """
    values = _values(plan)
    lines = []
    for line in template.splitlines(keepends=True):
        try:
            lines.append(line.format_map(values))
        except KeyError, AttributeError, IndexError, ValueError, TypeError:
            links = " ".join(f"{{links[{name}]}}" for name in plan.links) or "no links"
            settings = " ".join(f"{{config[{key}]}}" for key in plan.config) or "no config"
            urls = "".join(f"{{url[{key}]}}, " for key in plan.urls if key)
            urls += "".join(f"{{primary_url[{key}]}}, " for key in plan.primary_urls if key)
            known = f"{urls}{links} and {settings}"
            raise ProgramError(
                f"{line.rstrip()!r} cannot be filled in for {plan.name}, which has {known}"
            ) from None
    return "".join(lines)


def fill_env(env: Mapping[str, str], plan: NodePlan) -> tuple[tuple[str, str], ...]:
    """Return the environment variables of one node as pairs of name and value."""
    return tuple((name, fill(value, plan)) for name, value in env.items())


def escape(text: object) -> str:
    """Return a template that yields this text unchanged."""
    return str(text).replace("{", "{{").replace("}", "}}")


def escape_literal_braces(text: str) -> str:
    """Turn a file into a template by doubling the braces that are not placeholders, such as those of JSON.

    Raises:
        ProgramError: The text contains what looks like a misspelled placeholder.
    """
    with suppress(ProgramError):
        check(text)
        return text  # it is a valid template already
    parts = []
    for index, part in enumerate(_KNOWN_PLACEHOLDER.split(text)):
        is_placeholder = index % 2 == 1  # `split` alternates between literal text and the captured group
        if is_placeholder:
            parts.append(part)
        elif typo := _POSSIBLE_TYPO.search(part):
            raise _unknown_placeholder(typo[0], text)
        else:
            parts.append(escape(part))
    return "".join(parts)


def _unknown_placeholder(placeholder: str, template: str) -> ProgramError:
    line = next((line for line in template.splitlines() if placeholder in line), template)
    known = " ".join(
        f"{{{name}}}"
        for name in (*NAMES, "url[KEY]", "addresses[KEY]", "primary_url[KEY]", "primary_address[KEY]")
    )
    problem = f"{line!r} has the unknown placeholder {placeholder}"
    if f"${placeholder[:-1]}" in line:
        return ProgramError(f"{problem}; for a shell variable, double the braces: ${escape(placeholder)}")
    return ProgramError(f"{problem}; the placeholders are {known}, and {{{{ is a literal brace")


def _values(plan: NodePlan) -> Mapping[str, object]:
    return {name: getattr(plan, name) for name in PLAN_ATTRIBUTES} | {
        "links": Links(plan),
        "url": plan.urls,
        "primary_url": plan.primary_urls,
        "primary_address": plan.primary_addresses,
        "addresses": {key: AddressList(addresses) for key, addresses in plan.addresses.items()},
        "peers": ",".join(plan.links.values()),
        "members": ",".join(plan.members),
        "listen": Addresses({"": plan.address, **plan.ports}),
        "advertise": Addresses(plan.doors.get(plan.name, {"": plan.client_address})),
        "nodes": {
            name: Addresses(advertised) for name, advertised in {**plan.former_doors, **plan.doors}.items()
        },
    }
