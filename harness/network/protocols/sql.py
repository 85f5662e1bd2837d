"""Finds the verb and the table of SQL statements, without a full parser.

They name a statement in reports, and tell reads from statements that are worth more faults. A statement that
this module does not understand has an unknown effect.
"""

import re
from typing import NamedTuple

from cutheal.harness.network.protocols.commands import Command, CommandEffect
from cutheal.harness.network.protocols.exchange import new_hasher
from cutheal.harness.network.protocols.sql_literals import without_literals

SQL_BYTES_KEPT = 64 * 1024

_VERB = re.compile(r"[\s(]*([a-z]+)")
_WRITE_IN_CTE = re.compile(r"\b(insert(?=\s+into)|delete(?=\s+from)|update(?=\s+\S+\s+(?:\S+\s+){0,2}set\b))")
_TABLE_AFTER = {
    "SELECT": r"\bfrom",
    "DELETE": r"\bfrom",
    "INSERT": r"\binsert(?:\s+(?:low_priority|high_priority|or|replace|ignore|into)\b)*",
    "REPLACE": r"\breplace(?:\s+(?:low_priority|into))*",
    "MERGE": r"\binto",
    "UPDATE": r"\bupdate(?:\s+(?:only|ignore|low_priority))*",
    "COPY": r"\bcopy",
    "TRUNCATE": r"\btruncate(?:\s+table)?",
}
_TABLES = {verb: re.compile(rf"{prefix}\s+([a-z_][\w.$]*)") for verb, prefix in _TABLE_AFTER.items()}
_FROM_IN_FUNCTION = re.compile(
    r"\b(?:extract|trim|substring|overlay)\s*\([^()]*?\bfrom\b|\bdistinct\s+from\b"
)
_CALLED_FUNCTION = re.compile(r"\s*select\s+(?:[\w\s,*]+\sfrom\s+)?(?:\w+\.)?(\w+)\s*\(")
_PURE_FUNCTIONS = frozenset(
    (
        *("count", "sum", "min", "max", "avg", "exists", "coalesce", "cast", "distinct", "lower", "upper"),
        *("now", "version", "database", "current_schema", "current_setting", "array_agg", "json_agg"),
        *("extract", "trim", "substring", "length", "concat", "date_trunc", "round", "abs", "convert_tz"),
    )
)

_ANY_CALL = re.compile(r"\b([a-z_]\w*)\(")
_KEYWORDS_BEFORE_PARENTHESES = frozenset(
    ("in", "any", "all", "and", "or", "not", "as", "over", "filter", "values")
)

_VERBS_BY_EFFECT = {
    CommandEffect.CONTROL: """
        BEGIN START COMMIT END ROLLBACK ABORT SAVEPOINT RELEASE SET RESET DISCARD PREPARE DEALLOCATE USE LOCK
        UNLOCK LISTEN UNLISTEN DECLARE CLOSE
    """,
    CommandEffect.READ: "SELECT SHOW FETCH MOVE DESCRIBE DESC VALUES TABLE PRAGMA",
    CommandEffect.WRITE: """
        INSERT UPDATE DELETE MERGE REPLACE TRUNCATE CREATE DROP ALTER GRANT REVOKE COMMENT ANALYZE
    """,
}
_EFFECTS = {verb: effect for effect, verbs in _VERBS_BY_EFFECT.items() for verb in verbs.split()}
_SYNONYMS = {"START": "BEGIN", "END": "COMMIT", "ABORT": "ROLLBACK"}
_ROLLBACK_TO_SAVEPOINT = re.compile(r"\s*rollback\s+(?:\w+\s+)?to\b")


class Statement(NamedTuple):
    """A prepared statement, with the start of its text."""

    command: Command
    sql: bytes


UNKNOWN_STATEMENT = Statement(Command("EXECUTE", None, CommandEffect.UNKNOWN, b""), b"")


def sql_commands(sql: bytes, digest: bytes, *, is_mysql: bool) -> list[Command]:
    """Return a command for each statement. `sql` may be cut off at `SQL_BYTES_KEPT`; `digest` covers all."""
    is_cut_off = len(sql) >= SQL_BYTES_KEPT
    text = without_literals(sql.decode(errors="replace"), is_mysql=is_mysql, is_cut_off=is_cut_off).lower()
    statements = [statement for statement in text.split(";") if statement.strip()]
    commands = []
    for index, statement in enumerate(statements):
        verb, table, effect = _classify(statement)
        if is_cut_off and index == len(statements) - 1:
            effect = max(effect, CommandEffect.UNKNOWN)  # Further statements may follow.
        functions = _called_functions(statement) if effect is CommandEffect.READ else ()
        commands.append(
            Command(verb, table, effect, new_hasher(b"%d:%b" % (index, digest)).digest(), functions)
        )
    return commands or [Command("EMPTY", None, CommandEffect.CONTROL, digest)]


def with_parameters(statement: Command, parameters_digest: bytes) -> Command:
    """Return the command that executes a prepared statement with these parameters."""
    return statement._replace(digest=new_hasher(statement.digest + parameters_digest).digest())


def preparation_of(statement: Command) -> Command:
    """Return the command that only prepares a statement."""
    return Command("PREPARE", statement.target, CommandEffect.CONTROL, statement.digest)


def _called_functions(statement: str) -> tuple[bytes, ...]:
    """Return the functions in a query that the project may have defined, and that may therefore write."""
    names = set(_ANY_CALL.findall(statement)) - _PURE_FUNCTIONS - _KEYWORDS_BEFORE_PARENTHESES
    return tuple(name.encode() for name in sorted(names))


def _classify(statement: str) -> tuple[str, str | None, CommandEffect]:
    first_word = _VERB.match(statement)
    verb = first_word[1].upper() if first_word else "SQL"
    if verb == "WITH":
        write = _WRITE_IN_CTE.search(statement)
        verb, statement = (write[1].upper(), statement[write.start() :]) if write else ("SELECT", statement)
    if verb == "SELECT" and (call := _CALLED_FUNCTION.match(statement)) and call[1] not in _PURE_FUNCTIONS:
        return verb, f"{call[1]}()", CommandEffect.UNKNOWN
    if _ROLLBACK_TO_SAVEPOINT.match(statement):
        return "ROLLBACK TO", None, CommandEffect.CONTROL
    if verb == "SELECT":
        statement = _FROM_IN_FUNCTION.sub(" ", statement)
    table = _TABLES[verb].search(statement) if verb in _TABLES else None
    return _SYNONYMS.get(verb, verb), table[1] if table else None, _EFFECTS.get(verb, CommandEffect.UNKNOWN)
