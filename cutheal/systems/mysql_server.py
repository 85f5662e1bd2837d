"""What `MySQL` and `Galera` have in common."""

from dataclasses import dataclass

from cutheal.systems.accounts import WithAccount
from cutheal.systems.settings import is_on


@dataclass(frozen=True)
class MySqlServer(WithAccount):
    """The base class of systems that consist of MySQL or MariaDB servers."""

    def _settings_problem(self) -> str | None:
        for name in ("skip-networking", "require_secure_transport"):
            if is_on(self._setting(name)):
                return f"{name} has to stay off, because cutheal connects over plain TCP"
        return None

    @property
    def _database(self) -> str:
        return str(self.database or "test")

    @property
    def _cutheal_outage_loss(self) -> str | None:
        engine = str(self._setting("default_storage_engine")).upper()
        if engine in ("MEMORY", "HEAP"):
            return f"{self.name} is configured to keep no rows on disk (default_storage_engine={engine})"
        return None
