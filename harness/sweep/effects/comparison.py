"""Holds the effect of a run with a fault against the effects of its controls, and puts effects into words."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from cutheal.excerpt import pluralize
from cutheal.harness.sweep.effects.changes import AMOUNT_SCALE, Action, Change, Effect, Store

PHRASES_MAX = 3

_TYPE_NAMES = {"string": "key", "zset": "sorted set", "ReJSON-RL": "document"}


@dataclass(frozen=True)
class Comparison:
    """How an effect differs from the usual one. What differs between two controls is never held against it.

    Attributes:
        usual: What every control has done.
        done: The part of that which the run has done too.
        missing: The rest of it.
        excess: What the run has done more often than any control, with the run's count.
        novel: What the run has done, and no control.

    """

    usual: Effect
    done: Effect
    missing: Effect
    excess: Effect
    novel: Effect

    def keeping(self, is_kept: Callable[[Change], bool]) -> "Comparison":
        """Return the comparison of some changes only."""
        parts = (self.usual, self.done, self.missing, self.excess, self.novel)
        return Comparison(*(select(part, is_kept) for part in parts))


def select(effect: Effect, is_kept: Callable[[Change], bool]) -> Effect:
    """Return a part of an effect."""
    return Counter({change: count for change, count in effect.items() if is_kept(change)})


def compare(effect: Effect, controls: Sequence[Effect]) -> Comparison:
    """Compare an effect with that of at least one control."""
    usual, highest = controls[0].copy(), controls[0].copy()
    for control in controls[1:]:
        usual &= control
        highest |= control
    # An amount that varies, such as a duration, has no bounds that a few controls could establish.
    usual = select(usual, lambda change: change.action is not Action.ADD or usual[change] == highest[change])
    excess = select(
        effect,
        lambda change: (
            change.action is not Action.STORE and change in usual and effect[change] > highest[change]
        ),
    )
    novel = select(effect, lambda change: change not in highest)
    return Comparison(usual, usual & effect, usual - effect, excess, novel)


def describe(effect: Effect, *, has_happened: bool = True) -> str:
    """Return a phrase such as `2 rows were not inserted into order_lines`."""
    counted = {(change.store, change.target) for change in effect if change.is_countable}
    updated_columns: dict[Change, dict[str, None]] = {}
    phrases = []
    for change in sorted(effect):
        if change.action in (Action.INSERT, Action.DELETE, Action.SEND):
            phrases.append(_describe_count(change, effect[change], has_happened=has_happened))
        elif change.action is Action.UPDATE or (change.store, change.target) not in counted:
            updated_columns.setdefault(Change(change.store, change.target, Action.UPDATE), {})[
                change.column
            ] = None
    for change, columns in updated_columns.items():
        what = (
            f"{change.target} ({_join(columns, ', ')})" if change.store is Store.SQL else _key_phrase(change)
        )
        phrases.append(f"{what} was {'' if has_happened else 'not '}updated")
    return _join(phrases, " and ")


def describe_excess(comparison: Comparison) -> str:
    """Return a phrase such as `2 rows were inserted into votes instead of 1`."""
    change = min(
        comparison.excess,
        key=lambda change: (change.action is Action.UPDATE, not change.is_countable, change),
    )
    count, usual_count = comparison.excess[change], comparison.usual[change]
    what = f"{change.target}.{change.column}" if change.store is Store.SQL else _key_phrase(change)
    if change.action is Action.ADD:
        return f"{what} changed by {count / AMOUNT_SCALE:.15g} instead of {usual_count / AMOUNT_SCALE:.15g}"
    if change.action is Action.UPDATE:
        return f"{what} changed in {count:,} places instead of {usual_count:,}"
    return f"{_describe_count(change, count, has_happened=True)} instead of {usual_count:,}"


def _describe_count(change: Change, count: int, *, has_happened: bool) -> str:
    if change.action is Action.SEND:
        # A request that got an error response was sent too, so "not sent" would be wrong.
        outcome = "was sent" if has_happened else "did not take effect"
        return f"{change.target} {outcome}" + (f" {count:,} times" if count > 1 else "")
    negation = "" if has_happened else "not "
    verb = f"{'was' if count == 1 else 'were'} {negation}"
    is_insert = change.action is Action.INSERT
    if change.store is Store.SQL:
        what = "inserted into" if is_insert else "deleted from"
        return f"{pluralize(count, 'row')} {verb}{what} {change.target}"
    if change.target == "string":
        return f"{pluralize(count, f'{change.store} key')} {verb}{'set' if is_insert else 'deleted'}"
    what = "added to" if is_insert else "removed from"
    return f"{pluralize(count, 'element')} {verb}{what} {_key_phrase(change)}"


def _key_phrase(change: Change) -> str:
    return f"a {change.store} {_TYPE_NAMES.get(change.target, change.target)}"


def _join(phrases: Iterable[str], separator: str) -> str:
    distinct = list(dict.fromkeys(phrases))
    if len(distinct) > PHRASES_MAX + 1:
        distinct[PHRASES_MAX:] = [f"{len(distinct) - PHRASES_MAX} more"]
    return separator.join(distinct)
