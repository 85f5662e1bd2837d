"""Recognizes the HTTP responses that raise no error, although the server has not performed the request.

A redirect usually follows a successful write, so only its target shows that it leads to a login page.
"""

import re
from contextlib import suppress
from http import HTTPStatus
from http.client import HTTPResponse
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

from cutheal.harness.http.request_count import Redirect, RequestCount
from cutheal.harness.programs.responses import status_of, url_of

_DENIED = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.PROXY_AUTHENTICATION_REQUIRED)
_TO_BE_REPEATED = (HTTPStatus.TEMPORARY_REDIRECT, HTTPStatus.PERMANENT_REDIRECT)

_LOGIN_PAGE = re.compile(
    r"(?:^|[/_.-])(?:(?:log|sign)[_-]?[io]n|auth(?:enticate|orize)?|oauth2?|oidc|sso|saml2?|sessions?/new)"
    r"(?:[/.]|$)",
    re.IGNORECASE,
)
_ACCOUNT_PAGE = re.compile(r"(?:log|sign)[_-]?(?:out|off|up)|regist|password", re.IGNORECASE)
"""These lead to the login page when they have succeeded."""


class Rejection(NamedTuple):
    """The status of a response, and a description that begins with it."""

    status: int
    description: str


def login_rejection(redirect: Redirect) -> str | None:
    """Describe a redirect if it leads to a login page.

    Such a page has one of the usual names, or gets the requested path as a parameter, to return to it.
    """
    try:
        asked, target = urlsplit(redirect.url), urlsplit(redirect.location)
        return_paths = [urlsplit(value).path for _, value in parse_qsl(target.query)]
    except ValueError:
        return None
    is_expected = _LOGIN_PAGE.search(asked.path) or _ACCOUNT_PAGE.search(asked.path)
    has_login_name = _LOGIN_PAGE.search(target.path) and not is_expected
    leads_back = asked.path.strip("/") and target.path != asked.path and _has_path(return_paths, asked.path)
    if has_login_name or leads_back:
        return f"{redirect.status}, a redirect to the login page {redirect.location}"
    return None


def rejection_of(result: object, requests: RequestCount) -> Rejection | None:
    """Return the response with which the server has declined the last request of a function, if it has.

    Args:
        result: What the function has returned. It may be a response of any client.
        requests: What its `HttpClient` objects have seen meanwhile, in case it has returned no response.
    """
    last, followed = requests.last_redirect, None
    if _is_response(result):
        status = status_of(result)
        if status in _DENIED:
            return Rejection(status, f"status {status}, a lack of permission")
        with suppress(AttributeError, RuntimeError):  # A response that was built by hand has no request.
            followed = _followed_redirect(result)
            last = _redirect_of(result) or last
    for redirect in filter(None, [followed, last]):
        if description := login_rejection(redirect):
            return Rejection(redirect.status, description)
    if last and last.status in _TO_BE_REPEATED and last.method not in ("GET", "HEAD"):
        return Rejection(last.status, f"{last.status}, a redirect to {last.location} that was not followed")
    return None


def _has_path(paths: list[str], path: str) -> bool:
    return any(candidate in (path, unquote(path)) for candidate in paths)


def _is_response(result: object) -> bool:
    """Ask the type only, because any other attribute of a lazy result may send a request."""
    kind = type(result)
    return (
        isinstance(result, HTTPResponse) or hasattr(kind, "raise_for_status") or hasattr(kind, "set_cookie")
    )


def _redirect_of(response: Any) -> Redirect | None:
    status = status_of(response)
    if not HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.BAD_REQUEST:
        return None
    request = getattr(response, "wsgi_request", None) or getattr(response, "request", response)
    url = str(getattr(request, "url", None) or getattr(request, "path", ""))
    return Redirect(getattr(request, "method", "GET"), url, status, response.headers.get("Location", ""))


def _followed_redirect(response: Any) -> Redirect | None:
    """Return a redirect from the first request to the page at which the client has ended, if it has moved."""
    if history := getattr(response, "history", ()):
        first, reached = _redirect_of(history[0]), url_of(response) or url_of(response.request)
        return first._replace(location=reached) if first else None
    # Django's test client and urllib forget the first request. A query tells a redirect from a visit.
    if chain := getattr(response, "redirect_chain", ()):
        reached, status = chain[-1]
    else:
        reached, status = url_of(response) if isinstance(response, HTTPResponse) else "", HTTPStatus.FOUND
    return Redirect("GET", "", int(status), reached) if "?" in reached else None
