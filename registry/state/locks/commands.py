"""The commands that change locks, as they are stored in the log.

Their types begin with ``locks.``. The id of a lock's session is the name of the lock.
"""

from collections.abc import Callable
from typing import get_args

from registry.state.catalog.commands import decoder_of
from registry.state.keys.commands import (
    ExpireSessions,
    KeyCommand,
    OpenSession,
    RenewSession,
)

TYPE_PREFIX = b"locks."


class TakeLock(OpenSession, frozen=True, gc=False, tag="locks.take", kw_only=True):
    """Take a free lock for ``terms.owner``, or renew it if that owner holds it."""

    # The other services that the client's token may register, or None for all services,
    # as in ``Register.rights``. This is used if the lock is that of an election: it is
    # passed to the catalog together with the new leader.
    rights: tuple[str, ...] | None = None


class RenewLock(RenewSession, frozen=True, gc=False, tag="locks.renew", kw_only=True):
    """Restart the TTL of a lock, if ``client`` is its owner."""


class ReleaseLock(KeyCommand, frozen=True, gc=False, tag="locks.release", kw_only=True):
    """Release a lock.

    Its owner has finished its work, so others may take it at once.
    """

    name: str
    owner: str
    at_ms: int


class BreakLock(KeyCommand, frozen=True, gc=False, tag="locks.break", kw_only=True):
    """An administrator takes a lock from the holder that has this fencing token."""

    name: str
    fence: int
    at_ms: int


class ExpireLocks(
    ExpireSessions, frozen=True, gc=False, tag="locks.expire", kw_only=True
):
    """The leader ends expired locks and their delays.

    Lock names are reused. The command therefore leaves a lock alone if it was granted
    after ``seen``, the log index that the leader had applied when it decided.
    """

    seen: int
    at_ms: int


AnyLockCommand = TakeLock | RenewLock | ReleaseLock | BreakLock | ExpireLocks

# Raises the same errors as the catalog's ``decode``.
decode: Callable[[bytes], AnyLockCommand] = decoder_of(get_args(AnyLockCommand))
