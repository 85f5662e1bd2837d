"""Writes the history of one key on several nodes, from a script such as "s1 write a; end a a -"."""

import json

from tests.checkers.histories import read_lines

NODES = ("s1", "s2", "s3")
PARTITION = {"kind": "partition", "cut": "blackhole"}
OUTCOMES = {"?": "info", "!": "fail"}


def history_of(script, *, has_times=True, **promises):
    """Return the history of steps that do not overlap.

    `-` stands for no value. `write?` has an unknown outcome, and `write!` is refused. `all VALUE` reads every
    node, and `end VALUE...` makes the final reads. The other steps are `cut`, `kill NODE` and `wipe NODE`.
    A cut between `begin cut` and `heal` lasts for several steps. A last word `other` selects a second key.
    """
    events = [nemesis("info", "promises", promises)]
    for step in script.split("; "):
        key = "other" if step.endswith(" other") else "k"
        match step.removesuffix(" other").split():
            case ["cut"]:
                events += fault(PARTITION)
            case ["begin", "cut"]:
                events += fault(PARTITION)[:1]
            case ["heal"]:
                events += fault(PARTITION)[1:]
            case ["kill", node]:
                events += fault({"kind": "process", "nodes": [node], "state": "killed"})
            case ["wipe", node]:
                events.append(nemesis("info", "data-loss", node))
            case ["all" | "end" as word, *values]:
                for node, value in zip(NODES, values * 3 if len(values) == 1 else values, strict=False):
                    events += operation(node, "read", value, "last-1" if word == "end" else "reader", key)
            case words:
                events += operation(*words, key=key)
    if not has_times:
        return read_lines(map(json.dumps, events))
    return read_lines(json.dumps({**event, "time_ns": number}) for number, event in enumerate(events))


def operation(node, f, value="-", process="client", key="k"):
    event = {"process": process, "f": f.rstrip("?!"), "key": key, "value": None if value == "-" else value}
    return [{**event, "type": "invoke", "node": node}, {**event, "type": OUTCOMES.get(f[-1], "ok")}]


def nemesis(kind, f, value, **more):
    return {"process": "nemesis", "type": kind, "f": f, "value": value, **more}


def fault(facts):
    return [nemesis("invoke", "fault", "cut", key=1, fault=facts), nemesis("ok", "fault", "cut", key=1)]
