"""Every report shows labels, so no value or token may end up in one."""

import pytest

from cutheal.harness.network.protocols.http1 import path_template
from cutheal.harness.network.protocols.sql import sql_commands


@pytest.mark.parametrize(
    "token", ["qzkxvjwmtrplsnghdycuqzkxvjwmtrpl", "abaqozirutemavolikesa", "qzkxvjwmtrpl"]
)
def test_a_token_of_lower_case_letters_is_not_a_plain_word(token: str) -> None:
    assert path_template(f"/web-hooks/sendMessage/{token}") == "/web-hooks/sendMessage/{id}"


@pytest.mark.parametrize(
    ("sql", "is_mysql"),
    [
        (rb"INSERT INTO t VALUES ('C:\', 'x;hunter')", True),  # sql_mode=NO_BACKSLASH_ESCAPES
        (rb"INSERT INTO t VALUES ('don\'t', 'x;hunter')", True),
        (b"INSERT INTO `t` (`owner's`) VALUES ('x;hunter')", True),
        (b"/* a /* b */ don't */ INSERT INTO t VALUES ('x;hunter')", False),
        (b"""INSERT INTO "t" ("owner's") VALUES ('x;hunter')""", False),
    ],
)
def test_no_value_is_in_the_label_of_a_statement(sql: bytes, is_mysql: bool) -> None:
    assert [command.label for command in sql_commands(sql, b"", is_mysql=is_mysql)] == ["INSERT t"]
