"""What counts as a secret, what does not, and how long it takes to find out."""

import html
import json
import re
import shlex
import time
from secrets import token_hex
from typing import NamedTuple
from urllib.parse import quote, quote_plus

import pytest

from cutheal.output import masking
from cutheal.output.excerpt import excerpt
from cutheal.output.masking import masked
from cutheal.output.secret_forms import looks_like_token

FORMS = r"""
postgresql://app:§@db/shop
redis://:§@127.0.0.1:6379/0
mongodb+srv://app:§@a:1,b:2/?replicaSet=rs
['amqp://a:§@mq', 'amqp://b:§@mq']
app:§@tcp(db:3306)/shop
host=db password=§ dbname=shop
host=db password='§' dbname=shop
Server=db;Pwd=§;Database=shop
GET /keys?a=1&access_token=§&b=2
{'PGPASSWORD': '§', 'REDISCLI_AUTH': b'§'}
{"clientSecret":"§","n":1}
"{\"api_key\": \"§\"}"
&quot;password&quot;: &quot;§&quot;
Postgres(user='shop', password='§')
password   = '§'
  password: §
AWS_SECRET_ACCESS_KEY=§
server --password § --port 1
server --db-token=§
['server', '--requirepass', '§']
>>> 'masterauth "§"'
sentinel auth-pass service §
['redis-cli', 'AUTH', '§']
ALTER ROLE shop PASSWORD '§'
CREATE USER shop IDENTIFIED BY '§'
Authorization: Bearer § was refused
{'Authorization': 'Basic §'}
[('Authorization', 'Token §')]
X-Api-Key: §
Set-Cookie: §
auth=('admin', '§')
Invalid header value b'§'
"""

HARMLESS = r"""
password: expected a string of printable characters
settings: requirepass cannot be changed, because cutheal relies on it; use password=
FATAL: password authentication failed for user "shop"
ERR AUTH failed
Basic authentication is required
def connect(password: str | None = None, token=None):
connect(password=self.password, token=make_token(), secret=DB_SECRET, auth=auth)
get("/keys?token=" + token)
url = f"postgresql://app:{password}@db"
assert token == expected
the lock has token=34, and token_count=123456789
PWD=/home/ann
http://127.0.0.1:8848/nacos/v1/ns/instance/list?serviceName=DEFAULT_GROUP@@orders&key=a
http://[::1]:80/mail/ann@example.org
postgresql://shop@db:5432/shop
pytest --api-token="$API_TOKEN" --password-file /run/secrets/db
"""


@pytest.fixture(autouse=True)
def _nothing_learned(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep this file's secrets from being masked in the reports of other tests."""
    for name, empty in (("_spellings", set()), ("_short_spellings", []), ("_places", {})):
        monkeypatch.setattr(masking, name, empty)


@pytest.mark.parametrize("form", FORMS.strip("\n").splitlines())
@pytest.mark.parametrize("secret", ["test", "Zx81%2Fq-w.e"])
def test_a_form_is_masked_whatever_its_value(form: str, secret: str) -> None:
    expected = form.replace("§", "***")
    assert masked(form.replace("§", secret)) == expected
    assert masked(expected) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("redis://:a@b@db/0", "redis://:***@db/0"),
        ("redis://:a/b#c@db", "redis://:***@db"),
        ("nats://s3cr3tT0k3nAbc@mq", "nats://***@mq"),
        ("/keys?t=s3cr3tT0k3nAbc&key=lowercase", "/keys?t=***&key=***"),
        ("'postgresql://app:abc...db/shop'", "'postgresql://app:***...db/shop'"),
        ("'postgres...xyz@db/shop'", "'postgres...***@db/shop'"),
        ("{'password': 'two words", "{'password': '***"),
        ("Cookie: a=1; b=2\nHost: db", "Cookie: ***\nHost: db"),
    ],
)
def test_unusual_and_shortened_forms_are_masked(text: str, expected: str) -> None:
    assert masked(text) == expected


@pytest.mark.parametrize("escape", ["\x1b", "\\x1b", "\\u001b"])
@pytest.mark.parametrize("form", FORMS.strip("\n").splitlines())
def test_a_form_is_masked_between_colors_in_a_long_text(form: str, escape: str) -> None:
    colored = re.sub(r"\w+", lambda word: f"{escape}[33m{word[0]}{escape}[39;49;00m", form)
    text = "\u0130 is longer in lowercase\n" * 50 + f"{colored}\nthe end"
    assert masked(text.replace("§", "Zx81q")) == text.replace("§", "***")


@pytest.mark.parametrize("text", HARMLESS.strip().splitlines())
def test_prose_code_and_data_stay(text: str) -> None:
    assert masked(text) == text


@pytest.mark.parametrize("digits", [2, 20])
def test_a_learned_secret_is_masked_in_every_spelling_and_at_every_offset(digits: int) -> None:
    marker = token_hex(digits)
    secret = f"é'\"<\\ /{marker}"
    masking.learn(secret)
    spellings = [
        spell(secret) for spell in (str, repr, json.dumps, quote, quote_plus, html.escape, shlex.quote)
    ]
    for text in (*spellings, repr(secret.encode()), repr(json.dumps(secret))):
        for offset in range(masking.GRAM_CHARS):
            assert marker not in masked(f"{' ' * offset}{text} was refused")


class Call(NamedTuple):
    url: str
    tries: int


def test_nested_data_is_masked_and_keeps_its_types():
    shown = masking.masked_data({"calls": [Call("redis://:hunter2@db", 2), ("token=hunter2",)]})
    assert shown == {"calls": [("redis://:***@db", 2), ("token=***",)]}
    assert shown["calls"][0].tries == 2


def test_the_remainders_of_a_shortened_secret_are_masked() -> None:
    secret = token_hex(50)
    masking.learn(secret)
    assert masked(f"a {secret[:7]}...{secret[-7:]} b") == "a ***...*** b"
    assert masked(f"a {secret[:7]}") == "a ***"
    assert masked(f"a {secret[30:50]} b") == "a *** b"
    assert masked(excerpt(secret, 16)) == "*** [... 84 more characters ...] ***"


@pytest.mark.parametrize("word", ["test", "postgres", "Admin", "6379", "a1"])
def test_an_ordinary_password_is_masked_only_as_a_password(word: str) -> None:
    masking.learn_settings({"password": word})
    assert masked(f"{word} redis://{word}:{word}@db") == f"{word} redis://{word}:***@db"


def test_a_setting_is_secret_by_the_end_of_its_name_unless_it_is_a_file() -> None:
    values = {name: token_hex(8) for name in ("DB_PASSWORD", "stripe.key", "TOKEN_FILE", "GIT_AUTHOR")}
    masking.learn_settings(values | {"TLS_KEY": __file__})
    assert [name for name, value in values.items() if masked(value) == "***"] == ["DB_PASSWORD", "stripe.key"]
    assert masked(__file__) == __file__


@pytest.mark.parametrize(
    "unit",
    [
        "a",
        "://a:",
        "a:",
        "-",
        "--a",
        "...",
        "...a",
        "?a=",
        "token=",
        "token= ",
        'token="\\',
        "Aaa",
        "auth=(",
        " ",
    ],
)
def test_the_time_is_linear_in_the_text(unit: str) -> None:
    masking.learn(unit * 30 + "0")

    def cpu_s(chars: int) -> float:
        text = f"password?x={unit * (chars // len(unit))}Q @"
        began = time.process_time()
        masked(text)
        return time.process_time() - began

    assert cpu_s(80_000) < 30 * cpu_s(10_000) + 0.05


@pytest.mark.parametrize(
    ("text", "is_token"),
    [("LogIsResetBeforeItIsSaved", False), ("maxBytesInFlight", False), ("XkQzRtWpLmNvBcDf", True)],
)
def test_a_name_with_short_words_is_no_token(text, is_token):
    assert looks_like_token(text) is is_token
