"""The responses about locks and elections."""

from typing import Literal

from msgspec import Struct

from registry.model import LockEnd
from registry.wire.reading import Essential


class Lock(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One lock.

    A lock is `delayed` while no client may take it, because its former holder may still
    be working. The fields about the holder then describe that former holder.

    `client` is the name of the holder's token. If the lock is an election, you see that
    name only if you may discover a service of that name, or may register the election's
    service. Otherwise `client` is `another client`.
    """

    name: Essential[str]
    state: Essential[Literal["held", "delayed", "free"]]
    # The fencing token. Each later grant of the lock has a higher token.
    fence: int | None = None
    # The name that the holder has given itself. The holder's id is never shown.
    holder: str | None = None
    client: str | None = None
    ttl_seconds: float | None = None
    # The time since the holder got the lock. It is calculated from wall clock times.
    age_seconds: float | None = None
    # Only in an election: the registration that leads.
    service_id: str | None = None
    # Why the former holder lost the lock. Set only while `state` is `delayed`.
    reason: LockEnd | None = None


class LockList(Struct, kw_only=True, omit_defaults=True):
    """The locks that are held or delayed, by name."""

    locks: Essential[list[Lock]]
    # True just after the cluster was restored from a backup. During that time it grants
    # no locks, because their former holders may still be working.
    all_delayed: bool
    next: str | None = None
