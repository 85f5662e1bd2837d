"""Records survive the JSON encoding of Raft's log and snapshots."""

import json

import pytest

from cutheal.nodecore.core.model.commands import ChangedSwitches, GroupRecord
from cutheal.nodecore.core.model.records import (
    Checker,
    CheckerKind,
    ClusterChecks,
    Instance,
    Instances,
    ServerStatus,
    Service,
    SwitchDomain,
)
from cutheal.nodecore.core.persistent.record_codec import record_from_json, record_to_json
from tests.nodecore.core.builders import make_instance

METADATA = (("k", "v"), ("Köln 服务", '{"n": "\\u2028"}'))


CHECKS = ClusterChecks(name="c", checker=Checker(kind=CheckerKind.HTTP, headers=METADATA), metadata=METADATA)


@pytest.mark.parametrize(
    "record",
    [
        Instances(
            (make_instance(weight=0.1, metadata=METADATA), Instance(ip="10.0.0.2", port=0, service="g@@s"))
        ),
        Service(namespace="n", name="g@@s", metadata=METADATA, checks=(CHECKS, ClusterChecks())),
        SwitchDomain(overridden_server_status=ServerStatus.READ_ONLY, limited_url_map=(("/x", 502),)),
        ChangedSwitches(switches=SwitchDomain(check_times=5), names=("check_times",)),
    ],
    ids=lambda record: type(record).__name__,
)
def test_records_survive_a_json_round_trip(record: GroupRecord) -> None:
    """JSON has no tuples or enums, so they must be restored."""
    assert record_from_json(json.loads(json.dumps(record_to_json(record)))) == record


def test_unknown_field_from_a_later_release_is_ignored() -> None:
    later = record_to_json(Service(namespace="public", name="g@@s")) | {"colour": "red"}
    assert record_from_json(later) == Service(namespace="public", name="g@@s")
