"""Lists what a user's subclass inherits from cutheal. `inherited.txt` has this list for release 0.11."""

import cutheal
from cutheal import systems

SUBCLASSED = (
    cutheal.DistributedSystem,
    systems.ReadyMade,
    *systems.BY_NAME.values(),
    cutheal.TcpOpen,
    cutheal.HttpOk,
    cutheal.LogLine,
)


def members_of(cls: type) -> set[str]:
    """Return the names that a subclass could also choose. A leading underscore does not prevent that."""
    names = {*dir(cls), *getattr(cls, "__dataclass_fields__", ())}
    mangled = tuple(f"_{base.__name__}__" for base in cls.__mro__)
    return {name for name in names if not name.startswith(("__", "_abc_", "_cutheal_", *mangled))}
