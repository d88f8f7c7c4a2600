"""Two versions of every simulated replica: the second knows marked commands as well.

The mark stands before a workload's command and is taken off before the machine sees
it, so that any workload can be run in a cluster that is being upgraded.
"""

from cluster.state_machine import UnknownCommand
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import SchemaOf

# The schema of a cluster that has none yet, and of all where there are no upgrades.
FIRST = 1
# The schemas that the two versions understand: those of 0.1.0, and of today.
OLD, NEW = 5, SCHEMA
# Some workloads begin just before a schema that changes their rules instead: that of
# the rights of syncs, or that of separate instances, which splits what is stored.
BEFORE_SYNC_RIGHTS = SchemaOf.sync_rights - 1
BEFORE_SEPARATION = SchemaOf.separate_instances - 1

# What an old version says when it stops for a newer schema.
UPGRADE_FIRST = "upgrade this replica"

# No msgpack value begins with it.
_MARK = b"\xc1"


def marked(command: bytes) -> bytes:
    """Return ``command`` as only the new version understands it."""
    return _MARK + command


def understood(command: bytes, schema: int) -> bytes:
    """Take the mark off. Raises UnknownCommand in the old version."""
    if command[:1] != _MARK:
        return command
    if schema < NEW:
        message = "a command of the new version"
        raise UnknownCommand(message)
    return command[1:]
