"""Times an action, and prints a time beside its baseline."""

from time import monotonic


def time_s(action, clock=monotonic):
    """Return how far a clock advances during an action."""
    began_s = clock()
    action()
    return clock() - began_s


def show_ratio(what, measured_s, baseline, baseline_s):
    print(
        f"\n{what}: {measured_s:.3f} s; {baseline}: {baseline_s:.3f} s; ratio {measured_s / baseline_s:.2f}"
    )
