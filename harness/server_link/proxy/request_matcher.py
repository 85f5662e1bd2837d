"""Decides which rules select a request, while its bytes stream through the proxy."""

import re
from collections.abc import Sequence

from cutheal.harness.faults.selector import WINDOW_BYTES
from cutheal.harness.server_link.proxy.active_rule import ActiveRule
from cutheal.harness.server_link.proxy.commands import Message

HTTP_REQUEST = re.compile(rb"[A-Z]{3,16} (/|\*|https?://)")


class RequestMatcher:
    """Examines one request. It keeps only the last few bytes, so a large request costs no memory."""

    def __init__(self, request: Message, *, is_http: bool) -> None:
        self._request = request
        self._is_http = is_http
        self._window = b""
        self._search_from = 0
        self._has_matched: dict[ActiveRule, bool] = {}

    def rules_hit_by(self, data: bytes | memoryview, rules: Sequence[ActiveRule]) -> list[ActiveRule]:
        """Examine the next bytes of the request, and return the rules that fault it from now on."""
        text = self._window + data
        hit = []
        for rule in rules:
            if rule not in self._has_matched:
                self._has_matched[rule] = False
                rule.note_request(self._request)
            if not self._has_matched[rule] and self._matches(rule, text):
                self._has_matched[rule] = True
                if rule.count_match():
                    hit.append(rule)
        if len(text) > WINDOW_BYTES:
            # Keep one extra byte and search behind it, so that `^` matches only at the start of the request.
            text = text[-WINDOW_BYTES - 1 :]
            self._search_from = 1
        self._window = text
        return hit

    def _matches(self, rule: ActiveRule, text: bytes) -> bool:
        if rule.rule.response is not None and not self._is_http:
            return False
        assert rule.rule.selector is not None
        pattern = rule.rule.selector.pattern
        return pattern is None or pattern.search(text, self._search_from) is not None
