"""Errors of calls on the cluster, and what is true after each.

ClusterError
+- Refused             certainly not in the log; a retry is safe
|  +- NoLeader         there was no leader until the deadline; retry later
|  +- Overloaded       too many commands wait already; retry later
|  +- DiskLow          too little disk is free; retry when there is more
|  +- SchemaNotAgreed  it needs a newer schema than may be written
|  |  +- MembersUnknown  the cluster is new, and some members were not reached yet
|  +- Stopping         this replica is shutting down; ask another one
|  +- Removed          this replica was removed from the cluster; ask another one
|  +- TooLarge         the command is too large for an entry; never retry
|  +- ChangeRefused    the members cannot be changed like this, or not now
|     +- NoSuchMember  the replica to remove is not a member
|     +- AskAnother    this replica cannot see the outcome; ask another one
+- OutcomeUnknown      may or may not be in the log; retry only what is idempotent
+- StartRefused        the replica must not run like this; the message says why
   +- ConfigError      a setting is wrong
   +- DiskCorrupt      the disk does not hold what was synced to it
"""


class ClusterError(Exception):
    """The base of all errors that this package raises on purpose."""


class Refused(ClusterError):
    """The command is certainly not in the log; a retry is safe."""


class NoLeader(Refused):
    """No leader existed or could be reached before the deadline."""


class Overloaded(Refused):
    """The bounded queue of waiting commands is full."""


class DiskLow(Refused):
    """Writes are refused, because too little disk space is free."""


class Stopping(Refused):
    """This replica is shutting down."""


class Removed(Refused):
    """This replica was removed from the cluster."""


class SchemaNotAgreed(Refused):
    """The command needs a newer schema: upgrade all members, then finalize."""


class MembersUnknown(SchemaNotAgreed):
    """A new cluster has not reached all of its members, so their schema is unknown."""


class TooLarge(Refused):
    """The command exceeds what one log entry may hold."""


class ChangeRefused(Refused):
    """The members cannot be changed like this, or not now; the message says why."""


class NoSuchMember(ChangeRefused):
    """There is no member with that id."""


class AskAnother(ChangeRefused):
    """This replica cannot tell if the membership change succeeds; ask another."""


class OutcomeUnknown(ClusterError):
    """The deadline passed while the command was under way: it may be in the log."""


class StartRefused(ClusterError):
    """The replica must not start, or not continue, in this condition."""


class ConfigError(StartRefused):
    """A setting is wrong; the message names it."""


class DiskCorrupt(StartRefused):
    """The disk does not hold what was synced to it: a damaged or foreign file."""
