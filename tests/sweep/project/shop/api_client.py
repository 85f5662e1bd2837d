"""Clients of an HTTP API, and what they do with an error response or a second attempt."""

import io
import threading
import uuid
from contextlib import suppress

import requests

TIMEOUT_REAL_S = 30


def _request(method, url, **options):
    return requests.request(method, url, timeout=TIMEOUT_REAL_S, **options)


def buggy_ignore_status(url):
    _request("POST", url, data=b"mail")
    return "sent"


def correct_raise_for_status(url):
    _request("POST", url, data=b"mail").raise_for_status()
    return "sent"


def correct_return_response(url):
    return _request("POST", url, data=b"mail")


def buggy_return_error_page(url):
    return _request("GET", url).text


def buggy_command_by_get(url):
    _request("GET", f"{url}?command=stop").json()


def correct_checked_command_by_get(url):
    _request("GET", f"{url}?command=stop").raise_for_status()


def correct_optional_command_by_get(url):
    with suppress(requests.ConnectionError):
        _request("GET", f"{url}?command=stop")


def _get_with_retry(url, pause_s):
    response = _request("GET", url)
    if response.status_code == 429:
        threading.Event().wait(pause_s or int(response.headers["Retry-After"]))
        response = _request("GET", url)
    response.raise_for_status()


def buggy_ignore_retry_after(url):
    _get_with_retry(url, 0.01)


def correct_honor_retry_after(url):
    _get_with_retry(url, None)


def correct_go_on_with_other_items(url):
    return [_request("GET", f"{url}?page={page}").status_code for page in range(3)]


def _upload(url, *, rewinds):
    file = io.BytesIO(b"content")
    with suppress(requests.ConnectionError):
        return _request("PUT", url, data=file).raise_for_status()
    if rewinds:
        file.seek(0)
    return _request("PUT", url, data=file).raise_for_status()


def buggy_consumed_upload(url):
    _upload(url, rewinds=False)


def correct_rewound_upload(url):
    _upload(url, rewinds=True)


def _charge(url, keys):
    with suppress(requests.ConnectionError):
        return _request("POST", url, data=b"5", headers={"Idempotency-Key": keys[0]}).raise_for_status()
    return _request("POST", url, data=b"5", headers={"Idempotency-Key": keys[1]}).raise_for_status()


def buggy_new_key_each_time(url):
    _charge(url, [uuid.uuid4().hex, uuid.uuid4().hex])


def correct_same_key(url):
    _charge(url, [uuid.uuid4().hex] * 2)


def correct_poll_longer(url):
    """The API uses POST for reads too."""
    _request("POST", url, data=b"status").raise_for_status()
    try:
        _request("POST", url, data=b"start").raise_for_status()
    except requests.ConnectionError:
        polls = 3
    else:
        polls = 1
    for _ in range(polls):
        _request("POST", url, data=b"status").raise_for_status()
    return polls
