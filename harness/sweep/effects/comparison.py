"""Holds the effect of a run with a fault against the effects of its controls."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from cutheal.harness.sweep.effects.changes import Action, Change, Effect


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
