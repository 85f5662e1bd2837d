"""Recognizes the log lines in which a node says that it has become the leader, or no longer is.

Only a node's statements about itself count. Most systems also log what they learn about their peers, often
in the same words. A line in the format of a known system is therefore read by that system's rules alone, and
any other line by rules for plain English that look at the subject of the sentence.
"""

import re
from collections.abc import Collection
from typing import NamedTuple


class _LogFormat(NamedTuple):
    """The patterns for one system's log. `leads` is tried before `follows`."""

    identifies: re.Pattern[str]
    leads: re.Pattern[str]
    follows: re.Pattern[str]


def _log_format(*, identifies: str, leads: str, follows: str) -> _LogFormat:
    return _LogFormat(re.compile(identifies), re.compile(leads), re.compile(follows))


# "Member is in new state" has the same attribute `newState`, but it is about a peer.
_MONGODB_TRANSITION = r'"msg": ?"Replica set state transition".*"newState": ?"'
_MONGODB = _log_format(
    identifies=r'\{"t": ?\{"\$date"',
    leads=_MONGODB_TRANSITION + 'PRIMARY"',
    follows=_MONGODB_TRANSITION,
)

# A server logs its own state as a message of one word. "Notification: …" lines quote the states of peers.
_ZOOKEEPER_MESSAGE = r'(?:^| - |"(?:msg|message)": ?")(?:%s)(?:\s*$|"| - LEADER ELECTION TOOK)'
_ZOOKEEPER = _log_format(
    identifies=r"\[myid[=:]|\borg\.apache\.zookeeper\.|\b(?:LEADING|FOLLOWING|LOOKING|OBSERVING)\b",
    leads=_ZOOKEEPER_MESSAGE % "LEADING",
    follows=_ZOOKEEPER_MESSAGE % "FOLLOWING|LOOKING|OBSERVING",
)

# The letter after the process ID is the role: M for a primary, S for a replica, and X for a Sentinel, whose
# lines are all about other servers. The first primary never logs a promotion, so it counts as the leader once
# it feeds a replica. The winner of a Redis Cluster election logs a few more lines as S.
_REDIS = _log_format(
    identifies=r"^\d+:[MSXC] ",
    leads=r"^\d+:[MS] .*(?:\b(?:MASTER|PRIMARY) MODE enabled|\bFailover election won)"
    r"|^\d+:M .*(?:\bSynchronization with (?:replica|slave) \S+ succeeded"
    r"|\bPartial resynchronization request from \S+ accepted)",
    follows=r"^\d+:S (?!.*\bafter (?:successful )?failover\b)",
)

# Each stream and consumer has a Raft group of its own. The leader is that of the metadata group.
_NATS = _log_format(
    identifies=r"\bJetStream cluster\b|\bRAFT \[",
    leads=r"\bSelf is new JetStream cluster metadata leader",
    follows=r"\bJetStream cluster (?:new (?:remote )?|no )metadata leader",
)

# Each partition has a leader of its own. The leader is that of the KRaft metadata quorum.
_KAFKA = _log_format(
    identifies=r"\[RaftManager |\((?:org\.apache\.)?kafka\.[\w.$]+\)$|\(state\.change\.logger\)$",
    leads=r"\bCompleted transition to Leader",
    follows=r"\bCompleted transition to ",
)

_LOG_FORMATS = {
    "MongoDB": _MONGODB,
    "Redis": _REDIS,
    "NATS": _NATS,
    "Kafka": _KAFKA,
    "ZooKeeper": _ZOOKEEPER,
}

_SYSTEMS = {name: log_format.identifies for name, log_format in _LOG_FORMATS.items()} | {
    "etcd": re.compile(r"\b[0-9a-f]{8,16} became [\w-]+ at term \d"),
    "HashiCorp Raft": re.compile(r"\braft: .*\bentering \w+ state\b", re.IGNORECASE),
    "Patroni": re.compile(
        r"\bINFO: (?:no action\.|initialized a new cluster|promoted self|acquired session lock"
        r"|demot(?:ed|ing) self|following (?:a different|new) leader)"
    ),
}
"""Identifies the system that wrote a line about its role."""

# These two also cover etcd, Patroni, and HashiCorp's Raft library, which Consul, Nomad and Vault use.
_LEADS = re.compile(
    r"\bleads(?: (?:in |the )?(?:term|epoch|cluster)\b|$)"
    r"|\b(?:became|becomes|becoming|ha(?:s|ve) become|I am(?: \([^)]*\),?)?|I'm)"
    r"(?: now)?(?: the| a)?(?: new| standby)? (?:leader|master|primary)\b"
    r"|\bentering leader state\b|\btransition to leader\b|\bwon (?:the |an )?election\b"
    r"|\bpromoted self to (?:a standby )?leader\b|\bacquired session lock as a leader\b"
    r"|\binitialized a new cluster$",
    re.IGNORECASE,
)
_FOLLOWS = re.compile(
    r"(?<!as )\bfollows\b(?!:)"
    r"|\b(?:became|becomes|becoming|ha(?:s|ve) become|is now|I am(?: \([^)]*\),?)?|I'm)"
    r"(?: now)?(?: the| a)? (?:follower|(?:pre-)?candidate|replica|secondary)\b"
    r"|\bentering (?:follower|candidate) state\b|\btransition to (?:follower|candidate)\b"
    r"|\bstep(?:s|ped|ping) down\b|\blost (?:its |the )?leadership\b|\bno longer (?:the )?leader\b"
    r"|\bdemot(?:ed|ing) (?:my)?self\b|\bfollowing (?:a different|new) leader\b|\bLeader key released\b",
    re.IGNORECASE,
)

ROLE_KEYWORDS = (
    "lead",
    "follow",
    "master",
    "primary",
    "secondary",
    "replica",
    "candidate",
    "election",
    "transition",
    "looking",
    "observing",
    "step",
    "demot",
    "synchronization",
    "new cluster",
    ":s ",
)
"""Every line that states a role has one of these, in any case. They are far faster to find than a pattern."""

_HYPOTHETICAL = re.compile(
    r"\b(?:not|never|if|whether|unless|until|before|without|to|from|of) $", re.IGNORECASE
)
"""Matches the text before a phrase that is not a statement of fact, as in "Not becoming primary"."""

_SUBJECT = re.compile(
    r"(?<!\S)(?P<other>(?:peer|remote|another|other) )?"
    r"(?P<name>(?:(?:node|server|member|replica|broker|instance) |\S+ (?:at|on|@) )?\S*[^\s:,;])"
    r"(?: \([^)]*\))?(?: (?:is|has|was|just|now))* $",
    re.IGNORECASE,
)
"""Matches the end of the text before a verb, such as "peer s2 (10.0.0.2) has "."""

_NODE_ID = re.compile(
    r"""(?:^|["'=])((?:node|server|member|replica|broker|instance|id)[ _#=-]?\d+"""
    r"|(?:\w+://)?(?:\d+(?:\.\d+){3}|localhost):\d[\d.]*)['\"/]?$",
    re.IGNORECASE,
)
"""Matches a subject that is some node by the system's own numbering, or by a port that is not known here."""

_SUBJECT_LENGTH_MAX = 200
_TERM = re.compile(
    r'\bterm"?[ =:]+(\d{1,20})|\bCompleted transition to [^(]*\(.*?\bepoch=(\d{1,20})', re.IGNORECASE
)


class RoleStatement(NamedTuple):
    """Whether a node is the leader from a line of its log on.

    Args:
        is_leader: The role.
        node_id: The subject, such as "node 2", if the line alone does not show which node that is. If the log
            of another node has a statement about it too, neither of them counts.
    """

    is_leader: bool
    node_id: str | None = None


def aliases_of(name: str, *addresses: str) -> set[str]:
    """Return what logs may call a node, given its name and its addresses as `host:port`."""
    hosts = (address.rpartition(":")[0] for address in addresses)
    return set(filter(None, (name, *addresses, *hosts)))


def role_statement(text: str, peers: Collection[str] = (), own: Collection[str] = ()) -> RoleStatement | None:
    """Return the role that a node states in a line of its log, or None if the line states none.

    Args:
        text: The line.
        peers: The aliases of the other nodes. A sentence about one of them does not count.
        own: Those of the node itself. One that is in both, such as a shared host, decides nothing.
    """
    if not any(map(text.lower().__contains__, ROLE_KEYWORDS)):
        return None
    for log_format in _LOG_FORMATS.values():
        if log_format.identifies.search(text):
            if log_format.leads.search(text):
                return RoleStatement(is_leader=True)
            return RoleStatement(is_leader=False) if log_format.follows.search(text) else None
    for phrases, is_leader in ((_LEADS, True), (_FOLLOWS, False)):
        for phrase in phrases.finditer(text):
            context = text[: phrase.start()][-_SUBJECT_LENGTH_MAX:]
            if statement := _own_statement(context, peers, own, is_leader=is_leader):
                return statement
    return None


def system_of(text: str) -> str | None:
    """Return the known system in whose wording a line states a role, such as "etcd"."""
    return next((name for name, pattern in _SYSTEMS.items() if pattern.search(text)), None)


def term_of(text: str) -> int | None:
    """Return the Raft term or Kafka epoch that a line names, if any."""
    match = _TERM.search(text)
    return int(match[1] or match[2]) if match else None


def _own_statement(
    text_before_phrase: str, peers: Collection[str], own: Collection[str], *, is_leader: bool
) -> RoleStatement | None:
    if _HYPOTHETICAL.search(text_before_phrase):
        return None
    subject = _SUBJECT.search(text_before_phrase)
    if subject is None:
        return RoleStatement(is_leader)
    if subject["other"]:
        return None
    named = [alias for alias in {*peers} ^ {*own} if _has_alias(subject["name"], alias)]
    if named:  # The longest decides, because "db1" is a part of "app-db1".
        return RoleStatement(is_leader) if max(named, key=len) in own else None
    node_id = _NODE_ID.search(subject["name"])
    return RoleStatement(is_leader, node_id[1].lower() if node_id else None)


def _has_alias(subject: str, alias: str) -> bool:
    """Return whether a subject such as "s1:9333.19333", "rabbit@s1" or "http://s1/" names a node."""
    # A name without a number is also an ordinary word, as in the logger "app.raft".
    after = r"(?!\w)" if any(map(str.isdigit, alias)) else r"(?![\w-]|\.\w)"
    return re.search(rf"(?<![\w.]){re.escape(alias)}{after}", subject, re.IGNORECASE) is not None
