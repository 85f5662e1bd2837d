"""The encoding and decoding of HTTP responses between members (README.md, "Messages between members")."""

from typing import Any

from cutheal.nodecore.core.model import answers, messages, records
from cutheal.nodecore.errors import Malformed
from cutheal.nodecore.runtime.wire.bodies import NotLoadedBody
from cutheal.nodecore.runtime.wire.datum_codec import decode_datums, decode_lists, encode_datums, encode_lists
from cutheal.nodecore.runtime.wire.http_messages import (
    JSON_TYPE,
    OK_RESPONSE,
    HttpResponse,
    envelope,
    json_response,
    parse_integer_header,
    text_response,
)
from cutheal.nodecore.runtime.wire.json_codec import decode_json
from cutheal.nodecore.runtime.wire.nacos_constants import (
    BY_VERSION,
    MERGES_OWED_HEADER,
    RING_HEADER,
    SETTLED_HEADER,
    VERIFY_HEADER,
    WRITTEN_HEADER,
)

_MAX_ERROR_LENGTH = 200


def encode_response(answer: messages.PeerAnswer) -> HttpResponse:  # noqa: PLR0911 - One case per type.
    """Return the HTTP response for the core's reply to a peer."""
    match answer:
        case messages.Accepted():
            return OK_RESPONSE
        case messages.ReportAnswer():
            return _encode_report_answer(answer)
        case messages.DigestAnswer():
            return json_response(answer)
        case messages.NotLoadedAnswer(unloaded):
            return json_response(NotLoadedBody(loaded=False, unloaded=unloaded), 503)
        case messages.DataAnswer(data):
            return json_response(encode_datums(data))
        case messages.ListsAnswer(lists):
            return json_response(encode_lists(lists))
        case messages.SnapshotAnswer():
            return _encode_snapshot(answer)
        case answers.RefusedAnswer(status, message):
            return text_response(status, message)
        case messages.ForwardAnswer():
            raise TypeError("a forwarded request gets a client response, not a peer response")


def decode_response(message: messages.PeerMessage, response: HttpResponse) -> messages.PeerAnswer:
    """Decode a peer's response to `message`.

    Raises:
        Malformed: The status is 200, but the body does not fit the message.
    """
    if isinstance(message, messages.Forward):
        relayed = answers.Relayed(status=response.status, content_type=JSON_TYPE, body=response.body)
        return messages.ForwardAnswer(relayed, _max_version_number(response))
    if response.status == 503 and (not_loaded := _decode_not_loaded(response.body)):
        return not_loaded
    if response.status not in (200, 304):
        first_line = response.body.decode(errors="replace").strip().partition("\n")[0]
        error = first_line[:_MAX_ERROR_LENGTH] or f"status {response.status} with an empty body"
        return answers.RefusedAnswer(response.status, error, definite=response.status < 500)
    return _decode_success(message, response)


def _decode_success(message: messages.PeerMessage, response: HttpResponse) -> messages.PeerAnswer:
    match message:
        case messages.Report():
            return _decode_report_answer(response)
        case messages.VerifyDigest():
            return decode_json(messages.DigestAnswer, response.body, "the response to a digest")
        case messages.Pull():
            return messages.DataAnswer(decode_datums(response.body))
        case messages.PullLists():
            return messages.ListsAnswer(decode_lists(response.body))
        case messages.FetchSnapshot():
            return _decode_snapshot(response)
        case _ if response.status == 200 and response.body.strip() != b"ok":
            raise Malformed("the status is 200, but the body is not 'ok'")
        case _:
            return messages.Accepted()


def _encode_report_answer(answer: messages.ReportAnswer) -> HttpResponse:
    headers = {}
    if answer.supports_versions:
        headers[VERIFY_HEADER] = BY_VERSION
    if answer.ring is not None:
        headers[RING_HEADER] = ",".join(answer.ring)
    return json_response(envelope("true" if answer.known else "false"), **headers)


def _decode_report_answer(response: HttpResponse) -> messages.PeerAnswer:
    body = decode_json(dict[str, Any], response.body, "the response to a report")
    code = body.get("code")
    if code != 200:
        status = code if isinstance(code, int) and 400 <= code < 600 else 500
        return answers.RefusedAnswer(status, f"the report was rejected with code {code!r}")
    is_known = str(body.get("data")).lower() != "false"
    ring_header = response.headers.get(RING_HEADER.lower())
    ring = None if ring_header is None else records.split_commas(ring_header)
    return messages.ReportAnswer(is_known, _is_versioned(response), ring)


def _encode_snapshot(answer: messages.SnapshotAnswer) -> HttpResponse:
    merges_owed = {MERGES_OWED_HEADER: ",".join(answer.merges_owed)} if answer.merges_owed else {}
    if answer.lists is None:
        return json_response(encode_datums(answer.data), **merges_owed)
    headers = {
        VERIFY_HEADER: BY_VERSION,
        **merges_owed,
        SETTLED_HEADER: str(answer.settled),
        WRITTEN_HEADER: str(answer.written),
    }
    return json_response(encode_lists(answer.lists), **headers)


def _decode_snapshot(response: HttpResponse) -> messages.SnapshotAnswer:
    merges_owed = records.split_commas(response.headers.get(MERGES_OWED_HEADER.lower(), ""))
    if not _is_versioned(response):
        return messages.SnapshotAnswer(data=decode_datums(response.body), merges_owed=merges_owed)
    settled = parse_integer_header(SETTLED_HEADER, response.headers.get(SETTLED_HEADER.lower(), ""))
    lists = decode_lists(response.body)
    return messages.SnapshotAnswer((), merges_owed, lists, settled, _max_version_number(response))


def _is_versioned(response: HttpResponse) -> bool:
    return response.headers.get(VERIFY_HEADER.lower()) == BY_VERSION


def _max_version_number(response: HttpResponse) -> int:
    # Nacos does not send this header.
    return parse_integer_header(WRITTEN_HEADER, response.headers.get(WRITTEN_HEADER.lower(), "0"))


def _decode_not_loaded(body: bytes) -> messages.NotLoadedAnswer | None:
    try:
        decoded = decode_json(NotLoadedBody, body, "the response")
    except Malformed:
        return None
    return None if decoded.loaded else messages.NotLoadedAnswer(decoded.unloaded)
