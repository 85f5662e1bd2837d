"""Removes the comments and the string literals from SQL, so that no data ends up in a label."""

import re

_ESCAPED = r"{0}(?:[^{0}\\]++|\\.?)*+(?:{0}|(?P<{1}>\Z))"
_UNESCAPED = r"{0}[^{0}]*+(?:{0}|\Z)"
_MYSQL_OTHERS = r"--[^\n]*|#[^\n]*|/\*.*?(?:\*/|\Z)|`(?P<name>[^`]*+)`?"

_POSTGRESQL = re.compile(
    r'--[^\n]*|(?P<comment>/\*)|"(?P<name>[^"]*+)"?|\$(?P<tag>[A-Za-z_]\w*|)\$.*?(?:\$(?P=tag)\$|\Z)'
    rf"""|\b[eE]{_ESCAPED.format("'", "unterminated")}|{_UNESCAPED.format("'")}""",
    re.DOTALL,
)
_MYSQL = re.compile(
    "|".join(
        [_MYSQL_OTHERS, _ESCAPED.format("'", "unterminated"), _ESCAPED.format('"', "also_unterminated")]
    ),
    re.DOTALL,
)
_MYSQL_WITHOUT_ESCAPES = re.compile("|".join([_MYSQL_OTHERS, *map(_UNESCAPED.format, "'\"")]), re.DOTALL)
_COMMENT_DELIMITER = re.compile(r"/\*|\*/")
_NOT_IN_NAME = re.compile(r"[^\w$]")


def without_literals(sql: str, *, is_mysql: bool, is_cut_off: bool) -> str:
    """Return the keywords, names and punctuation of some statements. Quoted names lose their quotes.

    Whether a backslash escapes a quote depends on MySQL's `sql_mode`. It does not if a string never ends.
    """
    text, is_terminated = _strip(sql, _MYSQL if is_mysql else _POSTGRESQL)
    if is_mysql and not (is_terminated or is_cut_off):
        text, _ = _strip(sql, _MYSQL_WITHOUT_ESCAPES)
    return text


def _strip(sql: str, tokens: re.Pattern[str]) -> tuple[str, bool]:
    parts, position, last_group = [], 0, ""
    while token := tokens.search(sql, position):
        last_group = token.lastgroup or ""
        parts += [
            sql[position : token.start()],
            _NOT_IN_NAME.sub("_", token["name"]) if token["name"] else " ",
        ]
        position = _end_of_comment(sql, token.end()) if last_group == "comment" else token.end()
    return "".join(parts) + sql[position:], not last_group.endswith("unterminated")


def _end_of_comment(sql: str, start: int) -> int:
    """PostgreSQL's comments nest."""
    depth = 1
    for delimiter in _COMMENT_DELIMITER.finditer(sql, start):
        depth += 1 if delimiter[0] == "/*" else -1
        if not depth:
            return delimiter.end()
    return len(sql)
