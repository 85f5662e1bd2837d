"""Puts effects into words."""

from collections.abc import Iterable

from cutheal.harness.sweep.effects.changes import AMOUNT_SCALE, Action, Change, Effect, Store
from cutheal.harness.sweep.effects.comparison import Comparison, select
from cutheal.output.excerpt import pluralize

PHRASES_MAX = 3

_TYPE_NAMES = {"string": "key", "zset": "sorted set", "ReJSON-RL": "document"}


def describe(effect: Effect, *, has_happened: bool = True) -> str:
    """Return a phrase such as `2 rows were not inserted into order_lines`."""
    counted = {(change.store, change.target) for change in effect if change.is_countable}
    updated_columns: dict[Change, dict[str, None]] = {}
    phrases = []
    for change in sorted(effect):
        if change.is_countable and change.action is not Action.UPDATE:
            phrases.append(_describe_count(change, effect[change], has_happened=has_happened))
        elif change.action is Action.UPDATE or (change.store, change.target) not in counted:
            updated_columns.setdefault(Change(change.store, change.target, Action.UPDATE), {})[
                change.column
            ] = None
    for change, columns in updated_columns.items():
        is_plural = change.store is Store.SQL and len(columns) > 1
        what = _key_phrase(change)
        if change.store is Store.SQL:
            what = f"the column{'s' * is_plural} {_join(columns, 'others')} of {change.target}"
        phrases.append(f"{what} {'were' if is_plural else 'was'} {'' if has_happened else 'not '}updated")
    return _join(phrases)


def describe_part(done: Effect, missing: Effect) -> str:
    """Say what has happened and what has not. A change that is in both is named once, as a fraction."""
    fractions = _join(
        _describe_fraction(change, done[change], missing[change]) for change in sorted(done & missing)
    )
    halfway = {(change.store, change.target) for change in done & missing}
    whole = describe(select(done, lambda change: change not in missing))
    lacking = describe(
        select(
            missing,
            lambda change: (
                change not in done and (change.is_countable or (change.store, change.target) not in halfway)
            ),
        ),
        has_happened=False,
    )
    return ", but ".join(filter(None, [whole, " and ".join(filter(None, [fractions, lacking]))]))


def _describe_fraction(change: Change, done: int, missing: int) -> str:
    share, verb = f"only {done:,} of {done + missing:,}", "was" if done == 1 else "were"
    if change.action is Action.SEND:
        return f"{share} requests {change.target} took effect"
    if change.action is Action.COMMIT:
        return f"{share} writes to {change.target} {verb} committed"
    if change.store is not Store.SQL:
        return f"{share} changes to {change.store} keys {verb} made"
    if change.action is Action.UPDATE:
        return f"the column {change.column} of {change.target} was updated in {share} rows"
    what = "inserted into" if change.action is Action.INSERT else "deleted from"
    return f"{share} rows {verb} {what} {change.target}"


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
    if change.action is Action.COMMIT:
        return f"{pluralize(count, 'write')} to {change.target} {verb}committed"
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


def _join(phrases: Iterable[str], rest: str = "more changes") -> str:
    distinct = list(dict.fromkeys(phrases))
    if len(distinct) > PHRASES_MAX + 1:
        distinct[PHRASES_MAX:] = [f"{len(distinct) - PHRASES_MAX} {rest}"]
    return " and ".join(filter(None, [", ".join(distinct[:-1]), *distinct[-1:]]))
