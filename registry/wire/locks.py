"""The responses about locks and elections."""

from typing import Literal

from msgspec import Struct

from registry.model import LockEnd
from registry.wire.reading import Essential


class Lock(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One lock. While it is delayed, the holder's fields describe the former holder.

    `client` is the name of the holder's token. In an election, the reader sees that
    name only if it may discover a service of that name, or may register the election's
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
    # The time since the grant, by wall clocks.
    age_seconds: float | None = None
    # Only in an election: the registration that leads.
    service_id: str | None = None
    # Why the last grant ended. Set only while the lock is delayed.
    reason: LockEnd | None = None


class LockList(Struct, kw_only=True, omit_defaults=True):
    """The locks that are held or delayed, by name."""

    locks: Essential[list[Lock]]
    # True while a restored cluster grants no lock.
    all_delayed: bool
    next: str | None = None
