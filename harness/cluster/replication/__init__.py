"""`cluster.check_replication`: do writes and deletes reach every node of a store, whatever the fault?

`check.py` has the five steps of a check. They use four concepts:

- A *story* (`stories.py`) is a few writes and deletes of one key. Each play of a story gets a new key.
- A *scenario* (`scenarios.py`) is a function that injects faults, and plays stories while they are active.
- The *stage* (`stage.py`) offers a scenario its steps, and has a `Player` send the stories' requests.
- The *store* (`store.py`) is what is checked: its nodes, their clients, the keys so far, and the history.

No code here knows which value is right. The model "eventual" derives that from the history alone.

To add a scenario, write a function in `scenarios.py`, and list it in `BY_NAME` with the capabilities that its
faults need. The check calls it twice, each time with another node as `a`, and waits for agreement afterward:

    def _slow_node(stage: Stage, a: Node, b: Node, _c: Node) -> None:
        first, second = stage.prepare()  # Two batches of keys, each with every story.
        with stage.during(stage.separate(a, cut="slow(300)"), f"{a.name} had been slow"):
            stage.play(first, a, b)  # A story's first part goes to `a`, and its second part to `b`.
            stage.play(second, b, a)

A scenario may instead be several short rounds, as in `failover_rounds.py`. Each is played once, ends its own
faults inside `stage.briefly`, and is judged at once. `lockstep.py` gives it concurrent clients.

Finally, add a row to the reference, and run `tests/replication/test_transcripts.py`, which says how to record
the transcript of a long round. The other tests run every scenario in `SCENARIOS` on correct stores.
"""
