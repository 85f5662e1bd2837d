"""Keys and values that the repair of a replica may encode differently from an ordinary write."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from cutheal.excerpt import join_words
from cutheal.harness.checkers.history import Call
from cutheal.harness.cluster.replication.player import change_of
from cutheal.harness.cluster.replication.setting import Setting
from cutheal.harness.cluster.replication.stories import DELETE, RESTORE, WRITE, Case, Story


class Oddity(NamedTuple):
    """The end of a key, or a value."""

    name: str
    suffix: str = ""
    value: str | None = None


ODDITIES = (
    Oddity("key-with-colon", suffix=":a:b"),
    Oddity("key-with-capitals", suffix="Ab"),
    Oddity("key-with-punctuation", suffix=".a,b=c&d+e|f"),
    Oddity("key-with-space", suffix=" a"),
    Oddity("key-with-accent", suffix="é"),
    Oddity("empty-value", value=""),
    Oddity("value-with-punctuation", value=' a:b,"c"\\é|='),
    Oddity("value-with-lines", value="a\tb\nc"),
    Oddity("long-value", value="x" * 10_000),
)

_STORIES = (
    Story("create", (RESTORE,), is_new=True),
    Story("update", (WRITE,)),
    Story("delete", (DELETE,)),
    Story("untouched"),
)


def unusual_cases(setting: Setting, writer: str) -> tuple[list[Case], list[Case]]:
    """Return two batches with the oddities that reach every node, and can be deleted, without a fault."""
    ordinary = Oddity("ordinary")
    keys = {oddity: setting.cases.new_key("trial") + oddity.suffix for oddity in (*ODDITIES, ordinary)}
    values = {keys[oddity]: "v0" if oddity.value is None else oddity.value for oddity in keys}
    written = _replicated(setting, writer, list(values.items()))
    deleted = _replicated(setting, writer, [(key, None) for key in values])
    handled = [oddity for oddity in ODDITIES if keys[oddity] in written & deleted]
    if others := [oddity.name for oddity in ODDITIES if oddity not in handled]:
        setting.note(f"not staged, because they do not work even without a fault: {join_words(others)}")

    def batch() -> list[Case]:
        return [
            setting.cases.new(story._replace(name=f"{story.name}-{name}"), suffix=suffix, first_value=value)
            for name, suffix, value in handled
            for story in _STORIES
        ]

    return batch(), batch()


def _replicated(setting: Setting, writer: str, changes: Sequence[tuple[str, str | None]]) -> set[str]:
    """Make changes outside the history, and return the keys whose change all nodes show.

    The last change is an ordinary one. Once it has arrived, the others get only a little more time.
    """
    clients = setting.replicas.clients
    pending, arrived = {}, set()
    for key, value in changes:
        with suppress(Exception):  # The test's functions may reject such data in any way.
            clients[writer].do(change_of(key, value))
            pending[key] = value

    def poll() -> Sequence[str]:
        for key in list(pending):
            with suppress(Exception):
                if all(client.do(Call(f="read", key=key)) == pending[key] for client in clients.values()):
                    arrived.add(key)
                    del pending[key]
        return list(pending)

    last_key, _ = changes[-1]
    setting.happens("an ordinary change to arrive", lambda: last_key not in poll(), setting.within_real_s)
    setting.happens("unusual data to arrive", lambda: not poll(), setting.for_real_s / 3)
    return arrived
