"""Encoding and decoding of peer messages in the Nacos wire format."""

import json
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cutheal.nodecore.core.model.answers import Member, MemberState
from cutheal.nodecore.core.model.messages import (
    Accepted,
    DataAnswer,
    DigestAnswer,
    FetchSnapshot,
    ListDigests,
    ListsAnswer,
    NotLoadedAnswer,
    Pull,
    PullLists,
    Report,
    ReportAnswer,
    SnapshotAnswer,
    SyncData,
    SyncDelete,
    SyncLists,
    Verify,
    VerifyDigest,
)
from cutheal.nodecore.core.model.records import Datum, Instance, Instances
from cutheal.nodecore.core.model.versioned_list import Entry, Version, VersionedList
from cutheal.nodecore.errors import Malformed
from cutheal.nodecore.runtime.wire.datum_codec import decode_datums, decode_lists, encode_datums
from cutheal.nodecore.runtime.wire.http_messages import HttpResponse
from cutheal.nodecore.runtime.wire.member_codec import decode_member
from cutheal.nodecore.runtime.wire.peer_requests import (
    decode_digest,
    decode_health,
    decode_keys,
    decode_status,
    decode_sync_data,
    decode_verify,
    encode_request,
)
from cutheal.nodecore.runtime.wire.peer_responses import decode_response, encode_response

KEY = "com.alibaba.nacos.naming.iplist.ephemeral.public##DEFAULT_GROUP@@a"
SELF = "127.0.0.1:8848"
INSTANCE = Instance(ip="10.0.0.1", port=8080, service="DEFAULT_GROUP@@a", metadata=(("k", "v"),))
DATUM = Datum(key=KEY, value=Instances((INSTANCE,)))
LISTS = (
    (
        KEY,
        VersionedList(
            entries={
                INSTANCE.identity: Entry(Version(7, SELF), INSTANCE),
                ("10.0.0.2", 8080, "DEFAULT"): Entry(
                    Version(8, SELF), replace(INSTANCE, ip="10.0.0.2"), True
                ),
                ("10.0.0.3", 8080, "c1"): Entry(Version(9, "10.0.0.1:1"), None),
            },
            filled=Version(8, SELF),
            deleted=Version(3, SELF),
        ),
    ),
    (f"{KEY}b", VersionedList(deleted=Version(12, SELF))),
)
SUMMARY = VerifyDigest(listed=("a", "b"), gone=("c", "d"), written=12, settled=5)


@pytest.mark.requirement("R15")
def test_a_datum_is_read_leniently() -> None:
    """Numeric strings become numbers, nulls become defaults, and metadata values become strings.

    Unknown fields and lastBeat are ignored.
    """
    fields = {"ip": "10.0.0.1", "port": "8080", "weight": None, "app": None, "lastBeat": "?", "tenant": None}
    fields |= {"metadata": {"b": True, "a": 1.5, "c": None}, "instanceHeartBeatInterval": 5000}
    body = {KEY: {"value": {"instanceList": [fields]}, "timestamp": "7"}}
    (datum,) = decode_datums(json.dumps(body).encode())
    expected = replace(INSTANCE, metadata=(("a", "1.5"), ("b", "true")))
    assert datum == Datum(key=KEY, value=Instances((expected,)), timestamp=7)


@pytest.mark.requirement("R15")
def test_datum_is_encoded_in_the_nacos_format() -> None:
    """It has every field that Nacos 1.4 reads, a floating-point weight and no nulls."""
    entry = json.loads(encode_datums([DATUM]))[KEY]
    (instance,) = entry["value"]["instanceList"]
    last_beat = instance.pop("lastBeat")
    assert entry["key"] == KEY
    assert entry["timestamp"] == 1
    assert instance == json.loads("""
        {"instanceId": "10.0.0.1#8080#DEFAULT#DEFAULT_GROUP@@a", "ip": "10.0.0.1", "port": 8080,
         "weight": 1.0, "healthy": true, "enabled": true, "ephemeral": true, "clusterName": "DEFAULT",
         "serviceName": "DEFAULT_GROUP@@a", "metadata": {"k": "v"}, "marked": false, "app": "DEFAULT"}""")
    assert last_beat > 1_600_000_000_000


def test_datum_round_trips() -> None:
    odd = Instance(
        ip="10.0.0.2",
        port=0,
        service="DEFAULT_GROUP@@a",
        cluster="äß服",
        weight=1e-7,
        healthy=False,
        enabled=False,
        marked=True,
        metadata=(("", "\x00\u2028"), ("k", '{"n": "\U0001f600"}')),
    )
    data = (Datum(key=KEY, value=Instances((odd, INSTANCE))), Datum(key=f"{KEY}b", value=Instances(())))
    assert decode_datums(encode_datums(data)) == data


@pytest.mark.requirement("R15")
@pytest.mark.parametrize(
    ("message", "method", "target", "body"),
    [
        (SyncDelete(("k1", "k2")), "DELETE", "/nacos/v1/ns/distro/datum", b'{"keys":"k1,k2"}'),
        (Pull(("k1", "k2")), "GET", "/nacos/v1/ns/distro/datum", b'{"keys":"k1,k2"}'),
        (FetchSnapshot(), "GET", "/nacos/v1/ns/distro/datums", None),
        (
            Verify(checksums=(("k1", "md5"),), ring=("127.0.0.1:1", "127.0.0.1:2")),
            "PUT",
            "/nacos/v1/ns/distro/checksum?source=127.0.0.1:8848",
            b'{"k1":"md5"}',
        ),
        (Verify(checksums=(), ring=None), "PUT", "/nacos/v1/ns/distro/checksum?source=127.0.0.1:8848", b"{}"),
    ],
)
def test_peer_messages_encode_to_nacos_requests(
    message: SyncDelete | Pull | FetchSnapshot | Verify, method: str, target: str, body: bytes | None
) -> None:
    """The method, path, query and body are those specified in nodecore/README.md."""
    call = encode_request(message, SELF)
    assert (call.method, call.target, call.body) == (method, target, body)
    assert dict(call.headers).get("X-Ring") == (
        "127.0.0.1:1,127.0.0.1:2" if isinstance(message, Verify) and message.ring else None
    )


def test_peer_requests_round_trip() -> None:
    member = Member(address=SELF, state=MemberState.SUSPICIOUS, reports_failed=2)
    verify = Verify(checksums=(("k1", "m"),), ring=("127.0.0.1:1",))
    for changes, by_version in ((SyncData((DATUM,)), False), (SyncLists(LISTS), True)):
        call = encode_request(changes, SELF)
        assert decode_sync_data(call.body or b"", by_version=by_version) == changes
        assert (dict(call.headers).get("X-Verify") == "versions") is by_version
    for named in (SyncDelete(("a", "b")), Pull(("a", "b")), PullLists(("a", "b"))):
        assert decode_keys(encode_request(named, SELF).body or b"") == named.keys
    assert decode_member(encode_request(Report(member), SELF).body or b"") == member
    for summary in (SUMMARY, ListDigests((("k1", "d1"), ("k2", "d2")))):
        digest = encode_request(summary, SELF)
        assert (digest.method, digest.target) == ("PUT", f"/nacos/v1/ns/distro/digest?source={SELF}")
        assert decode_digest(digest.body or b"") == summary
    call = encode_request(verify, SELF)
    assert decode_verify(call.body or b"", dict(call.headers)["X-Ring"]) == verify


@pytest.mark.requirement("R14")
@pytest.mark.parametrize(
    ("message", "answer"),
    [
        (SyncDelete(("k",)), Accepted()),
        (SyncData((DATUM,)), NotLoadedAnswer()),
        (Report(Member(address=SELF, state=MemberState.UP)), ReportAnswer(known=False)),
        (Report(Member(address=SELF, state=MemberState.UP)), ReportAnswer(supports_versions=True)),
        (Report(Member(address=SELF, state=MemberState.UP)), ReportAnswer(ring=("127.0.0.1:1", SELF))),
        (Report(Member(address=SELF, state=MemberState.UP)), NotLoadedAnswer()),
        (SUMMARY, DigestAnswer(agrees=True)),
        (SUMMARY, DigestAnswer(agrees=False, buckets=(0, 15))),
        (PullLists((KEY,)), ListsAnswer(LISTS)),
        (Pull((KEY,)), DataAnswer((DATUM,))),
        (Pull((KEY,)), DataAnswer(())),
        (FetchSnapshot(), SnapshotAnswer(data=(DATUM,), merges_owed=("127.0.0.1:1",))),
        (FetchSnapshot(), SnapshotAnswer(data=())),
        (FetchSnapshot(), SnapshotAnswer(data=(), lists=LISTS, settled=5)),
        (FetchSnapshot(), SnapshotAnswer(data=(), lists=())),
        (FetchSnapshot(), NotLoadedAnswer()),
    ],
)
def test_peer_responses_round_trip(message: Pull, answer: DataAnswer) -> None:
    """Pending merges travel in a snapshot header, and "not loaded" is a distinct kind of 503."""
    sent = encode_response(answer)
    received = HttpResponse(
        status=sent.status, headers={n.lower(): v for n, v in sent.headers.items()}, body=sent.body
    )
    assert decode_response(message, received) == answer


def test_decoding_interns_repeated_values() -> None:
    """Without interning, 100,000 instances take three times the memory."""
    lists = [Instances((INSTANCE, Instance(ip="10.0.0.2", port=8080, service="DEFAULT_GROUP@@a")))]
    lists.append(Instances((INSTANCE,)))
    sent = encode_datums(Datum(key=f"{KEY}{n}", value=value) for n, value in enumerate(lists))
    (first, second), (third,) = (
        d.value.instances for d in decode_datums(sent) if isinstance(d.value, Instances)
    )
    assert first.metadata is third.metadata
    assert first.cluster is second.cluster is third.cluster
    assert first.port is second.port is third.port


# Decoding arbitrary input must either return a value or raise Malformed.

json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=True) | st.text(),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(
                ["key", "value", "instanceList", "keys", "ip", "port", "metadata", "address", "weight", KEY]
            ),
            inner,
            max_size=5,
        )
    ),
    max_leaves=20,
)
arbitrary_bodies = st.binary(max_size=200) | json_values.map(lambda value: json.dumps(value).encode())


MALFORMED_LISTS = (
    (b'{"k":{"filled":[1,"a"],"deleted":[0,""],"instances":[]}}', "removed k"),
    (b'{"k":{"filled":"now","deleted":[0,""],"instances":[],"removed":[]}}', "filled k list string"),
    (
        b'{"k":{"filled":[1,"a"],"deleted":[0,""],"instances":[],"removed":[[["a","b","c"],[1,"a"]]]}}',
        "removed k",
    ),
)
"""Malformed versioned lists."""


@pytest.mark.parametrize(
    ("body", "named"),
    [
        *MALFORMED_LISTS,
        (b"{}", "empty entity"),
        (b"", "datums JSON"),
        (b"[]", "datums object list"),
        (b'{"k":{"value":{}}}', "instanceList k"),
        (b'{"k":{"value":{"instanceList":[{"ip":"a"}]}}}', "port k"),
        (
            b'{"k":{"value":{"instanceList":[{"ip":"a","port":1,"serviceName":"s","weight":1e999}]}}}',
            "weight k",
        ),
        (b'{"k":{"value":{"instanceList":[{"ip":"\\ud800","port":1}]}}}', "ip JSON"),
        (b'{"k":{"value":{"instanceList":[{"ip":"a","port":true}]}}}', "port k true"),
        (b"[" * 100_000, "datums JSON"),
        (b'{"k":' + b"[" * 100_000, "datums JSON"),
    ],
)
def test_malformed_datum_error_names_the_field(body: bytes, named: str) -> None:
    with pytest.raises(Malformed) as refused:
        decode_sync_data(body, by_version=(body, named) in MALFORMED_LISTS)
    assert all(name in str(refused.value) for name in named.split())


def decode_or_error(decode: Callable[[], object]) -> str:
    """Return the decoded value's repr or the message of `Malformed`. Any other exception is a bug."""
    try:
        return repr(decode())
    except Malformed as error:
        return str(error)


@given(arbitrary_bodies)
def test_request_decoders_raise_only_malformed(body: bytes) -> None:
    readers = (
        decode_datums,
        decode_member,
        decode_lists,
        decode_keys,
        decode_status,
        decode_digest,
        decode_health,
        lambda b: decode_verify(b, None),
    )
    for read in readers:
        assert decode_or_error(lambda read=read: read(body))


@given(arbitrary_bodies, st.sampled_from([200, 304, 400, 403, 404, 500, 503]))
def test_response_decoder_raises_only_malformed(body: bytes, status: int) -> None:
    report = Report(Member(address=SELF, state=MemberState.UP))
    for message in (report, SyncDelete(("k",)), Pull(("k",)), PullLists(("k",)), SUMMARY, FetchSnapshot()):
        answer = HttpResponse(status=status, headers={}, body=body)
        assert decode_or_error(lambda message=message, answer=answer: decode_response(message, answer))
