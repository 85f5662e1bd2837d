"""Builds looks at two nodes from plain dictionaries."""

from dataclasses import replace

from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.rules.look import Look, NodeContents
from cutheal.harness.cluster.replication.rules.stories import Story

KEY, OTHER_KEY, TRIAL_KEY = "key-1-1", "key-1-2", "trial-1-3"


def new_keys():
    """Return the keys of a check that has made those three."""
    keys = Keys(1, ())
    keys.new(Story("key"))
    keys.new(Story("key"))
    keys.new_unchecked("")
    return keys


def look(first, second=None, **fields):
    """Return a complete look at s1 and s2, which by default hold the same. An entry's items are its words."""
    second = first if second is None else second
    nodes = {
        name: NodeContents({entry: str(value).split() for entry, value in data.items()}, repr(data))
        for name, data in (("s1", first), ("s2", second))
    }
    differences = {entry: entry for entry in first | second if first.get(entry) != second.get(entry)}
    return replace(Look(nodes, differences, is_complete=True, do_all_report=True), **fields)
