"""A fake of `cutheal.harness.cluster.session`, which replaces that module in inner pytest runs.

It starts no processes, and it fails on demand in ways that a real session rarely does: set `FAKE.leaks`,
`FAKE.died` or `FAKE.is_unreachable`. It appends each event to a file, which the outer test reads.
"""

import os
from pathlib import Path
from types import SimpleNamespace

from cutheal.clock import REAL_PACE
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.faults.schedule import Schedule


def note(line):
    with Path(os.environ["INNER_RUN_NOTES"]).open("a", encoding="utf-8") as notes:
        notes.write(line + "\n")


def keep(cluster):
    note(f"kept cluster of {cluster.owner}")
    cluster.close()


FAKE = SimpleNamespace(leaks=[], died=None, is_unreachable=False, crashed=None, waits=None, note=note)
SessionOptions = SimpleNamespace


class Session:
    slots_capacity = 4
    link_server = SimpleNamespace(backend="toxiproxy", version="2.12.0")
    reuse = SimpleNamespace(keep=keep, end=lambda: None)

    def __init__(self, options):
        self.options = options
        options.directory.mkdir(parents=True, exist_ok=True)
        names = ("worker", "links", "time_scale", "seed", "node_log_level", "keep")
        note("session " + " ".join(f"{name}={getattr(options, name)}" for name in names))
        note(f"directory {options.directory}")

    def cluster(self, spec, *, owner, on_wait, on_created, on_phase_timed, on_progress):
        on_progress("no image has to be pulled")
        on_phase_timed("boot", 0.25)
        if FAKE.waits:
            on_wait(FAKE.waits)
        note(f"cluster of {owner}: nodes={spec.nodes} profile={spec.profile} config={dict(spec.config)}")
        cluster = Cluster(self.options.directory, spec, owner, spec.time_scale or self.options.time_scale)
        on_created(cluster)
        return cluster

    def revive(self):
        died, FAKE.died = FAKE.died, None
        return died

    def leaks(self):
        return list(FAKE.leaks)

    def open_clients(self):
        return []

    def close(self):
        FAKE.leaks.clear()  # A real session reports no leaks after it is closed.
        note("session closed")


class Node(str):  # noqa: SLOT000 - there are only a few instances
    """A node's name, with the attributes that a failure report reads from a real node."""

    address = "127.0.0.1:1"
    conditions = ((2.0, "running"),)
    log = SimpleNamespace(arrivals=())
    plan = SimpleNamespace(stage_path="/nonexistent")
    state = SimpleNamespace(
        client=SimpleNamespace(own_requests=SimpleNamespace(since=lambda _ns: ())), causes={}
    )

    @property
    def name(self):
        return str(self)


class Cluster:
    faults = (
        SimpleNamespace(
            full_description="isolate s1 (blackhole)",
            description="isolate s1 (blackhole)",
            requested_at=2.4,
            active_since=2.5,
            ended=3.25,
            edges=(),
            facts=FaultFacts(FaultKind.ISOLATION, nodes=("s1",), cut="blackhole"),
        ),
    )
    nemesis = SimpleNamespace(done=lambda: Schedule(nodes=(), faults=(), for_s=0))
    links = SimpleNamespace()
    parts = SimpleNamespace(
        leaders=SimpleNamespace(group_labels=dict), faults=SimpleNamespace(take_untested=list)
    )
    triggers = SimpleNamespace(end_all=lambda **_: None)
    pace = REAL_PACE
    own_time = None

    def __init__(self, directory, spec, owner, time_scale):
        self.time_scale = time_scale
        self.nodes = [Node(f"s{number}") for number in range(1, spec.nodes + 1)]
        self.directory = directory
        self.owner = owner
        self.histories = [directory / "history.jsonl"]
        self.histories[0].touch()
        for name in self.nodes:
            (directory / f"{name}.log").write_text(
                f"{name} says hello\n{name} says goodbye\n", encoding="utf-8"
            )

    def check_alive(self):
        pass

    def stall_warning(self, _since):
        return ""

    def describe(self):
        if FAKE.is_unreachable:
            raise ConnectionError("no node responds")
        endpoints = [
            SimpleNamespace(
                name=name,
                address=name.address,
                pid=7,
                log_path=self.directory / f"{name}.log",
                last_lines=(f"{name} says goodbye",),
                metrics="nodecore_records 7.0\n" if name == "s1" else "",
                ended_by_itself=name == FAKE.crashed,
            )
            for name in self.nodes
        ]
        cut = "links cut: peer-s1-s3"
        return SimpleNamespace(
            nodes=endpoints,
            endpoints=endpoints,
            messages=(),
            capture=None,
            text=lambda: "\n".join([*(f"{name} 127.0.0.1:1 pid 7 running" for name in self.nodes), cut]),
            summary=lambda: f"{', '.join(self.nodes)} running\n{cut}",
        )

    def close(self):
        note(f"closed cluster of {self.owner}")
