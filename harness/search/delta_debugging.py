"""Chooses the subsets that one step of delta debugging tries.

The ddmin algorithm of Zeller and Hildebrandt refines its granularity gradually. Here every trial starts a
real cluster, so we offer only the finest and the coarsest splits, all at once, and try them in parallel.
"""

from collections.abc import Callable


def candidate_subsets[Item](items: list[Item], priority: Callable[[Item], float]) -> list[list[Item]]:
    """Return distinct, non-empty proper subsets: single items by falling priority, halves, complements."""
    middle = len(items) // 2
    singles = [[item] for item in sorted(items, key=priority, reverse=True)]
    halves = [items[:middle], items[middle:]]
    complements = [[other for other in items if other != item] for item in items]
    subsets: list[list[Item]] = []
    for subset in singles + halves + complements:
        if 0 < len(subset) < len(items) and subset not in subsets:
            subsets.append(subset)
    return subsets
