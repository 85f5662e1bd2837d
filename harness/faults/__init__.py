"""Faults as data. Nothing in this package touches a process or a socket.

- `model` says what a fault is, and `catalog` declares each kind. `commands` adds the calls that end one.
- `scheduled` gives a fault its times and its stored form. `schedule` and `generator` make lists of those.
- `sweep_faults` are the faults of one request in a sweep, and how a mark spells them.
- `active` is what a test holds of an injected fault, and `facts` is what a history stores about it.
- `cut`, `selector`, `topology`, `effects` and `ledger` say what a network fault does to which traffic.
"""
