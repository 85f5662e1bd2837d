"""Finds out which kinds of keys and values a store accepts without a fault, before a round relies on them."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.history import Call
from cutheal.harness.checkers.operation import frozen
from cutheal.harness.cluster.checks.replicas import change_of
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.workload.workload import WorkloadStuck
from cutheal.output.excerpt import excerpt

_REASON_CHARS_MAX = 120

STRAGGLER_WAIT = 1 / 3
"""Once a node shows an ordinary change, it gets this long to show the unusual ones that came before."""


class Sample(NamedTuple):
    """One kind of data: the end of a key, and a value."""

    key_suffix: str = ""
    value: str = "v0"


def refused_samples(
    client: StoreClient, writers: Sequence[str], samples: Mapping[str, Sample]
) -> dict[str, str]:
    """Return a reason for each named sample that no node stores unchanged, and deletes again.

    Only the node that is sent the data counts here. If its peers alter it, that is a bug of the replication,
    which the scenario then finds.
    """
    failures = _try_samples(client, writers[0], samples)
    for writer in writers[1:]:  # A node that forwards writes shows only what replication has brought back.
        still_failing = _try_samples(client, writer, {name: samples[name] for name in failures})
        failures = {name: failure for name, failure in failures.items() if name in still_failing}
    return {name: excerpt(" ".join(failure.split()), _REASON_CHARS_MAX) for name, failure in failures.items()}


def _try_samples(client: StoreClient, node: str, samples: Mapping[str, Sample]) -> dict[str, str]:
    """Write and delete each sample through one node. For each that fails there, return why."""
    if not samples:
        return {}
    with_ordinary = {**samples, "ordinary": Sample()}
    keys = {name: client.keys.new_unchecked(sample.key_suffix) for name, sample in with_ordinary.items()}
    of_writes = _try_changes(
        client, node, {keys[name]: sample.value for name, sample in with_ordinary.items()}
    )
    of_deletes = _try_changes(client, node, dict.fromkeys(keys.values()))
    failures = of_deletes | of_writes  # If a write has failed, that explains the failure of its delete.
    return {name: failures[keys[name]] for name in samples if keys[name] in failures}


def _try_changes(client: StoreClient, node: str, changes: Mapping[str, str | None]) -> dict[str, str]:
    """Make changes outside the history. For each key whose change the node does not show, return why.

    The last change is an ordinary one. Once it shows, the others get only a little more time.
    """
    failures: dict[str, str] = {}

    def succeeds(call: Call, expected: str | None = None) -> bool:
        try:
            result = client.replicas.perform_unrecorded(node, call)
        except WorkloadStuck:
            raise
        except Exception as error:  # noqa: BLE001 - the test's functions may reject such data in any way
            failures[call.key] = f"a {call.f} raises {type(error).__name__}: {error}"
            return False
        if result != expected:
            failures[call.key] = f"{node} returns {describe_value(frozen(result))}"
            return False
        return True

    pending = {key: value for key, value in changes.items() if succeeds(change_of(key, value))}

    def read_pending() -> Sequence[str]:
        """Read the keys whose change has not shown yet, and return those for which that is still so."""
        for key, value in list(pending.items()):
            if succeeds(Call(f="read", key=key), value):
                del pending[key]
                failures.pop(key, None)
        return list(pending)

    *_, last_key = changes
    client.timing.poll("an ordinary change to show", lambda: last_key not in read_pending())
    client.timing.poll(
        "unusual data to show", lambda: not read_pending(), STRAGGLER_WAIT * client.timing.for_real_s
    )
    return failures
