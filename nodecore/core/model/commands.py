"""The commands in the log of the CP protocol (Raft), and their outcomes.

Wherever two clients may write to the same record concurrently, a command describes a change instead of the
resulting record. The state machine applies the changes in log order, so all nodes get the same result.
"""

from enum import StrEnum

from msgspec import Struct, field

from cutheal.nodecore.core.model.records import InstanceId, Record, SwitchDomain

INSTANCES_GROUP = "naming_persistent_service"
METADATA_GROUP = "naming_service_metadata"
SWITCH_GROUP = "naming_switch"


class CommandKind(StrEnum):
    """What a command does to the record under its key."""

    PUT = "put"
    """Replace the whole record."""
    REMOVE = "remove"
    REGISTER = "register"
    """Add instances to the list, replacing those with the same identities."""
    DEREGISTER = "deregister"
    """Remove instances from the list."""
    PATCH = "patch"
    """Set the named fields of instances."""
    SET_METADATA = "set_metadata"
    """Add entries to the metadata of instances."""
    REMOVE_METADATA = "remove_metadata"
    """Remove the entries with the given names from the metadata of instances."""
    CREATE = "create"
    """Create a service that does not exist yet."""
    UPDATE = "update"
    """Set a service's protection threshold and metadata. Its health checks stay the same."""
    SET_CHECKS = "set_checks"
    """Set the health checks of some clusters of a service. Other clusters stay the same."""
    DELETE = "delete"
    """Remove an existing service together with its persistent instances."""


class ChangedSwitches(Struct, frozen=True, kw_only=True):
    """The switches that were changed for all nodes. Only the fields in `names` are significant."""

    switches: SwitchDomain = field(default_factory=SwitchDomain)
    names: tuple[str, ...] = ()


GroupRecord = Record | ChangedSwitches
"""The value that a state machine stores under a key."""


class LogCommand(Struct, frozen=True):
    """One entry of the replicated log."""

    group: str
    key: str
    kind: CommandKind
    record: Record | None = None
    fields: tuple[str, ...] = ()
    """For PATCH, and for a PUT of switches, the fields of `record` to apply. The others are ignored."""
    all_instances: bool = False
    """For metadata commands, whether to apply the first given instance's metadata to the whole list."""
    listed: bool = False
    """Whether the submitting node has an ephemeral list for the service, which proves that it exists."""


class Query(Struct, frozen=True):
    """A request to read the record under a key."""

    key: str


class Rejected(Struct, frozen=True):
    """The command was invalid in the state at its log position, and changed nothing."""

    status: int
    message: str


class Applied(Struct, frozen=True, kw_only=True):
    """The command was applied."""

    changed: tuple[tuple[str, GroupRecord | None], ...] = ()
    """The new record for each changed key, or None if the key was removed."""
    value: Record | None = None
    """The result for the client."""
    instances: tuple[InstanceId, ...] | None = None
    """If a list has changed in no other instances than these, their identities."""


CommandOutcome = Applied | Rejected
