"""Recognizes a secret by its name or by the text around it, as in `password=...` or `redis://:...@host`.

Node logs can be large, so each pattern takes linear time: it begins with a keyword or a delimiter, and
either consumes what it has scanned or stops at the next place where it could begin. In a long text, a form is
tried only on the lines that have one of its hints.
"""

import re
from collections.abc import Iterable, Iterator

Span = tuple[int, int]

_PASSWORD = r"pass(?:word|wd|phrase)|(?<!by)(?<!com)pass|pwd"
_NAME = (
    rf"(?:{_PASSWORD}|secret|token|auth|authorization|credentials?|cookie|session[-_]?id|secret_key_base"
    r"|(?:api|app|access|account|auth|encryption|license|master|private|secret|signing)[-_]?key)"
)
"""How the name of a secret ends. Its beginning does not count, since `token_count` is no secret."""

_SETTING_NAME = re.compile(rf"(?:{_NAME}|[-_.](?:key|pw|pin))[-_]?\d*$", re.IGNORECASE)
_FIELD_NAME = re.compile(rf"{_NAME}$", re.IGNORECASE)
_PASSWORD_NAME = re.compile(_PASSWORD, re.IGNORECASE)

_QUOTE = r"""(?:\\{0,3}["']|&quot;|&#(?:34|39|x27);)"""
_SCHEME = r"(?:(?:bearer|basic|token|apikey) )?"
_QUOTED = rf"[bE]?(?P<quote>{_QUOTE})(?![\s,)\]}}]){_SCHEME}(?P<quoted>(?>(?:(?!(?P=quote))(?:\\.|[^\n]))*))"
"""The closing quote is optional, because the text may have been shortened."""
_BARE = rf"""{_SCHEME}(?![=(\[{{<]|f["'])(?P<bare>(?>(?:(?![,;][\w ]{{1,30}}=|</|\\[rn])[^\s&"'`])+))"""
_VALUE = rf"(?:{_QUOTED}|{_BARE})"
_NEXT_WORD = rf"(?:{_QUOTE}, ?(?=b?{_QUOTE})| {{1,8}})"
"""What separates two arguments, in a list or on a command line."""
_IN_URL = r'(?:(?!://)[^\s"])'
_IN_AUTHORITY = r'[^\s"/]'
_IN_REDIS = r"requirepass|masterauth|auth-pass \S{1,40}"
_NO_WORD = r"(?![A-Z]?[a-z]{1,15}(?![\w-]))"
_NAME_ENDS = (
    "pass(?:word|wd|phrase)?",
    "pwd",
    "secret(?:_key_base)?",
    "token",
    "auth(?:orization)?",
    "credentials?",
    "cookie",
    "session[-_]?id",
    "key(?<=[-_a-z]key)",
)
"""How each `_NAME` ends. A pattern that begins with a literal is found much faster than alternatives are."""
_BEFORE_VALUE = [rf"{end}{_QUOTE}? {{0,40}}+[=:]" for end in _NAME_ENDS]
_AFTER_DASH = [rf"-(?<![\w-]-)[\w-]{{0,60}}?(?:{'|'.join(_NAME_ENDS)})"]

_FORMS = [
    ([re.compile(hint) for hint in hints], re.compile(pattern, re.IGNORECASE))
    for hints, pattern in (
        (_BEFORE_VALUE, rf"(?P<name>{_NAME}){_QUOTE}?(?P<separator> {{0,40}}[=:] {{0,8}}){_VALUE}"),
        (_AFTER_DASH, rf"-(?<![\w-]-)[\w-]{{0,40}}?(?P<name>{_NAME}){_NEXT_WORD}(?!-){_VALUE}"),
        (
            ["requirepass", "masterauth", "auth-pass "],
            rf"\b(?P<name>{_IN_REDIS})(?P<separator>{_NEXT_WORD}){_VALUE}",
        ),
        ([rf"auth\w{{0,9}}{_QUOTE},"], rf"\b(?:authorization|(?-i:AUTH)){_QUOTE}, ?{_QUOTED}"),
        (["auth ?="], rf"auth ?= ?\w{{0,20}}\({_QUOTE}[^\s,]{{0,80}}, ?{_QUOTED}"),
        (["password ", "identified "], rf"\b(?P<name>password|identified (?:with \w{{1,40}} )?by) {_QUOTED}"),
        (["header value"], rf"header value:? {_QUOTED}"),  # how requests and http.client refuse one
        (
            ["bearer ", "basic ", "auth "],
            rf"\b(?-i:(?:Bearer|Basic|AUTH) {_NO_WORD})(?P<bare>[\w.~+/=-]{{6,}})",
        ),
        (["cookie: "], r"""\bcookie: (?P<bare>[\w.-]{1,80}=(?>(?:(?!\\[rn])[^\r\n"'])*))"""),
        (["@(?:tcp|unix)"], r":(?P<url>[^\s:]+)@(?:tcp|unix)\("),  # Go's MySQL driver
    )
]
"""Pairs of hints, which are much faster to search for in lowercase text, and the form that contains one."""

_URL = re.compile(rf"""://[^\s/:"'\[]*+:(?!\d{{1,5}}[/?#,'])(?P<url>{_IN_AUTHORITY}+|{_IN_URL}+)@""")
_PRIVATE_KEY = re.compile(r"PRIVATE KEY-----(?>(?:\\n|\s)*)(?P<quoted>(?:\\n|[\w+/=\s]){40,})")
"""These two begin with a literal, so they need no hint."""

_SUSPECTS = [
    re.compile(r"""://[^\s/:@"'\[]*+:(?!\d*+[/?#,.])([^\s/@"'.]++)\.\.\."""),  # the start of a shortened URL
    re.compile(r"""\.\.\.([^\s/@"'.]++)@(?=[\w\[])"""),  # its end
    re.compile(r"""[?&](?:key|sig|signature|session|jwt)=([^\s&"'#)]{8,})""", re.IGNORECASE),
]
_SUSPECTS_IF_TOKENS = [
    re.compile(r"""[?&][\w.-]{1,40}=([^\s&"'#)]++)"""),
    re.compile(r"://([\w.~%-]++):?@"),
]

_ANY_HINT = re.compile(
    "|".join([*_NAME_ENDS, "identified ", "header value", "bearer ", "basic ", "@tcp", "@unix"])
)
_SHORT_TEXT_CHARS = 500
"""Up to this length, one search for `_ANY_HINT` is faster than one for each hint."""

_NO_VALUE = re.compile(r"|none|null|nil|true|false|yes|no|on|off|\.*", re.IGNORECASE)
_PLACEHOLDER = re.compile(r"\*+|\$\{?[A-Z_][A-Z\d_]*\}?|\{[a-z_][\w.\[\]()']*\}|%s|\$\d", re.ASCII)
_CODE = re.compile(r"str|bytes|int|[A-Z]+(?:_[A-Z]+)+|self\.\w+|[A-Za-z_][\w.]*[(\[](?:[a-z_.\d]*|\).*)")
"""Tracebacks quote source code, in which the value of `password=` is usually an expression."""
_SHORT_WORD = "A[nst]|B[ey]|I[dfnst]|O[fnr]|[DNT]o|Up"
"""Any other capital with a single small letter is more likely a part of a random token."""
_WORDS = re.compile(rf"[a-z]+|[A-Z]+|[a-z]*+(?>(?:[A-Z][a-z]{{2,}}+|{_SHORT_WORD})+)")
_FURTHER_WORD = re.compile(r",? [A-Za-z]")
_LONG_RUN = re.compile(r"[A-Za-z\d]{12,}")
_PERCENT_ESCAPE = re.compile(r"%[\dA-F]{2}")
_COUNTER_DIGITS_MAX = 7


def find_secrets(text: str) -> Iterator[Span]:
    """Yield the start and the end of each secret in a text. They may overlap."""
    if "@" in text:
        yield from filter(None, map(_secret_in, _URL.finditer(text)))
    if "PRIVATE KEY" in text:
        yield from filter(None, map(_secret_in, _PRIVATE_KEY.finditer(text)))
    lowercase = text.encode("ascii", "replace").lower().decode()  # `str.lower` could change the length.
    if len(text) <= _SHORT_TEXT_CHARS and not _ANY_HINT.search(lowercase):
        return
    for hints, form in _FORMS:
        for start, end in _lines_with(hints, lowercase):
            yield from filter(None, map(_secret_in, form.finditer(text, start, end)))


def find_suspects(text: str) -> Iterator[Span]:
    """Yield the parts of URLs that may be secrets, but may also be data that a finding has to name."""
    if not any(hint in text for hint in ("?", "&", "@", "://")):
        return
    for form in _SUSPECTS:
        yield from (match.span(1) for match in form.finditer(text))
    for form in _SUSPECTS_IF_TOKENS:
        yield from (match.span(1) for match in form.finditer(text) if looks_like_token(match[1]))


def is_secret_setting(name: str, value: str) -> bool:
    """Return whether a variable, an option or a setting is a secret according to its name."""
    is_switch = len(value) == 1 or _NO_VALUE.fullmatch(value)
    return bool(_SETTING_NAME.search(name)) and not (is_switch or _PLACEHOLDER.fullmatch(value))


def is_secret_field(name: str, value: str) -> bool:
    """Return whether `name="value"` has the form of a secret. Unlike for a setting, `cache_key` is none."""
    return bool(_FIELD_NAME.search(name)) and not _is_harmless(name, value)


def looks_like_token(text: str) -> bool:
    """Return whether a text has a long run of letters and digits that is neither words nor a number."""
    runs = (run.rstrip("0123456789") for run in _LONG_RUN.findall(_PERCENT_ESCAPE.sub(" ", text)))
    return any(run and not _WORDS.fullmatch(run) for run in runs)


def _lines_with(hints: Iterable[re.Pattern[str]], text: str) -> set[Span]:
    """Return the start and the end of each line that has one of the hints."""
    lines = set()
    for hint in hints:
        end = 0
        while match := hint.search(text, end):
            start = text.rfind("\n", 0, match.start()) + 1
            end = text.find("\n", match.start()) + 1 or len(text)
            lines.add((start, end))
    return lines


def _secret_in(match: re.Match[str]) -> Span | None:
    groups = match.groupdict()
    kind = next(kind for kind in ("url", "quoted", "bare") if groups.get(kind) is not None)
    name, value = groups.get("name", ""), match[kind]
    if kind == "url":
        return None if _PLACEHOLDER.fullmatch(value) else match.span(kind)
    if kind == "bare":
        value = value.rstrip(",;:)]}>\\")
        if _is_code(name, value) or _is_prose(match, value):
            return None
    return None if _is_harmless(name, value) else (match.start(kind), match.start(kind) + len(value))


def _is_harmless(name: str, value: str) -> bool:
    if _NO_VALUE.fullmatch(value) or _PLACEHOLDER.fullmatch(value):
        return True
    if _PASSWORD_NAME.search(name):
        return name in ("PWD", "OLDPWD") and value.startswith("/")
    return value.isdecimal() and len(value) <= _COUNTER_DIGITS_MAX  # such as a fencing token


def _is_code(name: str, value: str) -> bool:
    is_same_name = value.rpartition(".")[2].lower() == name.lower()
    return is_same_name or (_CODE.fullmatch(value) is not None and not looks_like_token(value))


def _is_prose(match: re.Match[str], value: str) -> bool:
    """Return whether the value begins a phrase, as in "password: expected a string"."""
    start = match.start("bare")
    if " " not in match.groupdict().get("separator", "") or start != match.end("separator"):
        return False
    return bool(_WORDS.fullmatch(value) and _FURTHER_WORD.match(match.string, start + len(value)))
