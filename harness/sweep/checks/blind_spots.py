"""Says which checks cannot look at an operation, so that "no findings" never stands for that."""

import re

from cutheal.harness.network.protocols.commands import OPAQUE_PROTOCOLS, WireProtocol
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.recording.site_finder import TURNS_MAX
from cutheal.harness.sweep.results import EFFECT_CHECKS, STATUS_CHECKS, BlindSpot, FindingKind
from cutheal.harness.sweep.workers.messages import BODY, Circumstance

_HTTP_CLIENT_PATH = re.compile(r"(^|/)(http/client\.py|urllib3/|httpcore2?/|aiohttp/)")
_RETRY_CHECKS = (FindingKind.UNSAFE_RETRY,)
_OWN_TEST = "give each important request a test of its own"

_MOCKED_SLEEP = BlindSpot(
    (FindingKind.RETRY_STORM, FindingKind.EARLY_RETRY), "the test mocks sleep()", "mocked_sleep"
)
_HTTPS = BlindSpot(
    (FindingKind.ERROR_AS_SUCCESS, FindingKind.EARLY_RETRY), "HTTPS requests get no error responses", "https"
)
_NO_CALLER = BlindSpot(
    _RETRY_CHECKS,
    "its requests have no call site, so only the first of each kind got a fault",
    "no_caller",
    _OWN_TEST,
)
_LONG_LOOP = BlindSpot(
    EFFECT_CHECKS + STATUS_CHECKS,
    f"one line of the test makes over {TURNS_MAX} calls",
    "long_loop",
    "parametrize the test instead of looping",
)
UNREPEATED = BlindSpot(
    EFFECT_CHECKS + STATUS_CHECKS,
    "one of its tests did not repeat its requests",
    "unrepeated",
    "make the test independent of earlier runs, for example by clearing caches",
)
_SHARED_SITE = BlindSpot(
    _RETRY_CHECKS,
    f"many requests share one call site, and only the first {TURNS_MAX} got a fault",
    "shared_site",
    f"turn TLS off in tests, or {_OWN_TEST}",
)
_OVERLAP = BlindSpot(
    STATUS_CHECKS, "the test makes several requests at the same time", "overlap", "make this request alone"
)
_DEFERRED_HOOK = BlindSpot(
    EFFECT_CHECKS,
    "the test fails if its on_commit hooks run, so they were left out",
    "deferred_hook",
    "make the hooks work in tests, for example by mocking the service that they call",
)


def blind_spots(run: Run, number: int) -> set[BlindSpot]:
    """Return what cannot be checked in a watched operation of a control run."""
    operation = run.operations.get(number)
    if operation is None:
        return set()
    spots = set()
    if number != BODY and operation.response is None:
        spots.add(_OVERLAP)
    own = [request for request in operation.requests if request.site and request.operation is operation]
    for protocol in {request.record.protocol for request in own if request.is_skipped}:
        spots.add(_SHARED_SITE if protocol in OPAQUE_PROTOCOLS else _LONG_LOOP)
    if any(not request.stack for request in own):
        spots.add(_NO_CALLER)
    if any(map(_is_https, own)):
        spots.add(_HTTPS)
    if Circumstance.MOCKED_SLEEP in run.circumstances:
        spots.add(_MOCKED_SLEEP)
    if Circumstance.DEFERRED_HOOK in run.circumstances:
        spots.add(_DEFERRED_HOOK)
    return spots


def _is_https(request: SentRequest) -> bool:
    paths = (location.frame.path for location in request.stack)
    return request.record.protocol is WireProtocol.TLS and any(map(_HTTP_CLIENT_PATH.search, paths))
