"""`WithAccount`: the user, the password and the database that an application has in production."""

import re
from dataclasses import KW_ONLY, dataclass
from urllib.parse import quote

from cutheal import ProgramError
from cutheal.output.masking import learn_settings
from cutheal.systems.ready_made import ReadyMade

NAME = re.compile(r"\w[\w.-]{0,31}", re.ASCII)
"""Every server takes such a name, and it needs no escaping inside quotes."""


@dataclass(frozen=True)
class WithAccount(ReadyMade):
    """The base class of the systems that can demand a password.

    Example:
        Postgres(user="shop", password="secret", database="shop")

    Args:
        user: The account in the URLs. The default is the server's usual one.
        password: The password of that account, and of every other one that clients can reach.
        database: The database in the URLs. For Redis it is a number, and for RabbitMQ a virtual host.
    """

    _: KW_ONLY
    user: str | None = None
    password: str | None = None
    database: str | int | None = None

    def __post_init__(self) -> None:
        learn_settings({"password": self.password})
        super().__post_init__()
        if problem := self._account_problem():
            raise ProgramError(f"{type(self).__name__}: {problem}")

    def _account_problem(self) -> str | None:
        for argument, name in (("user", self.user), ("database", self.database)):
            if name is not None and not NAME.fullmatch(str(name)):
                return f"{argument}: expected up to 32 letters, digits, '_', '.' and '-', got {name!r}"
        password: object = self.password
        if password is not None and not (isinstance(password, str) and password and password.isprintable()):
            return "password: expected a string of printable characters that is not empty"
        return None

    def _userinfo(self, default_user: str = "") -> str:
        """Return the part of a URL before the host, such as "shop:secret@"."""
        user = self.user or default_user
        if self.password is None:
            return f"{user}@" if user else ""
        return f"{user}:{quote(self.password, safe='')}@"


def literally(text: str) -> str:
    """Return a template for an argument, a variable or a file that yields this text, whatever its braces."""
    return text.replace("{", "{{").replace("}", "}}")
