"""Keys and values that the repair of a replica may encode differently from an ordinary write."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from cutheal.excerpt import excerpt
from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.history import Call
from cutheal.harness.checkers.operation import frozen
from cutheal.harness.cluster.replication.player import change_of
from cutheal.harness.cluster.replication.setting import Setting
from cutheal.harness.cluster.replication.stories import DELETE, RESTORE, WRITE, Case, Story
from cutheal.harness.workload.workload import WorkloadStuck

_REASON_CHARS_MAX = 120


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
    of_writes = _failures(setting, writer, list(values.items()))
    failures = _failures(setting, writer, [(key, None) for key in values]) | of_writes
    handled = [oddity for oddity in ODDITIES if keys[oddity] not in failures]
    for oddity in ODDITIES:
        if failure := failures.get(keys[oddity]):
            reason = excerpt(" ".join(failure.split()), _REASON_CHARS_MAX)
            setting.note(f"{oddity.name} was not staged, because it fails even without a fault", reason)

    def batch() -> list[Case]:
        return [
            setting.cases.new(story._replace(name=f"{story.name}-{name}"), suffix=suffix, first_value=value)
            for name, suffix, value in handled
            for story in _STORIES
        ]

    return batch(), batch()


def _failures(setting: Setting, writer: str, changes: Sequence[tuple[str, str | None]]) -> dict[str, str]:
    """Make changes outside the history. For each key whose change some node does not show, return why.

    The last change is an ordinary one. Once it has arrived, the others get only a little more time.
    """
    failures: dict[str, str] = {}

    def succeeds(node: str, call: Call, expected: str | None = None) -> bool:
        replicas = setting.replicas
        try:
            result = replicas.guarded(f"a {call.f} on {node}", partial(replicas.clients[node].do, call))
        except WorkloadStuck:
            raise
        except Exception as error:  # noqa: BLE001 - the test's functions may reject such data in any way
            failures[call.key] = f"a {call.f} raises {type(error).__name__}: {error}"
            return False
        if result != expected:
            failures[call.key] = f"{node} returns {describe_value(frozen(result))}"
            return False
        return True

    pending = {key: value for key, value in changes if succeeds(writer, change_of(key, value))}

    def poll() -> Sequence[str]:
        for key, value in list(pending.items()):
            if all(succeeds(node, Call(f="read", key=key), value) for node in setting.replicas.clients):
                del pending[key]
                failures.pop(key, None)
        return list(pending)

    last_key, _ = changes[-1]
    setting.happens("an ordinary change to arrive", lambda: last_key not in poll(), setting.within_real_s)
    setting.happens("unusual data to arrive", lambda: not poll(), setting.for_real_s / 3)
    return failures
