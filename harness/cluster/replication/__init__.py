"""`cluster.check_replication`: do writes and deletes reach every node of a store, whatever the fault?

`steps.py` has the five steps of a check, and ARCHITECTURE.md the layers below it. The code uses these terms:

- The *store* (`store/`) is what is checked.
- A *writer* is a node that is sent writes. A *probe* finds out which writers accept them at present.
- A *change* is one write or one delete.
- A *story* (`rules/stories.py`) is a few changes of one key. Each play of a story gets a new key.
- A *round* is a function that injects faults, and plays stories while they are active.
- A *scenario* (`scenarios.py`) is one long round that runs twice, or several short ones.
- The *stage* (`staging/`) offers a round its steps, and sends the stories' requests through a `Player`.
- A *moment* (`judging/moments.py`) is what has happened last. The first line of a failure ends with it.

A duration without a unit in its name, such as `CLIENT_PAUSE = 1 / 6`, is a fraction of `for_s`.

No code here knows which value is right. The model "eventual" derives that from the history alone.

To add a scenario, write a round in `scenarios.py`, and list it in `_QUICK_BY_NAME` with the capabilities that
its faults need. The check calls it twice, each time with another node as `a`, and waits for agreement
afterward:

    def _slow_node(stage: Stage, a: Node, b: Node, _c: Node) -> None:
        first, second = stage.prepare()  # Two batches of keys, each with every story.
        with stage.during(stage.separate(a, cut="slow(300)"), Event.SLOW.of(a)):  # Add that to `Event`.
            stage.play(first, a, b)  # A story's first part goes to `a`, and its second part to `b`.
            stage.play(second, b, a)

A short round, as in `rounds/failover.py`, is played once, ends its own faults inside `stage.short_round`, and
is checked at once. `ClientThreads` and `in_lockstep` give it concurrent clients.

Finally, add it to `fault_kinds.py`, and update the manual with `python -m tests.manual_tables`. Run
`tests/replication/test_transcripts.py`, which says how to record the scenario's transcript. The other tests
run every scenario in `SCENARIOS` on correct stores.
"""
