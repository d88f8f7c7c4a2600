"""Which instance of a service leads, as readers see it. Pure; schema 12.

The lock ``leader:SERVICE`` decides that (see ``registry.locks``). The catalog only
shows its holder, with the tag ``leader``.

1. A service holds elections from its first leader on. That ends when it has neither a
   leader nor an instance, or when an operator dismisses the missing leader.
2. Meanwhile only the leader has the tag. Instances that registered with it lose it.
3. An election claims the DNS name of the tag, as a registration with that tag would.
"""

from enum import StrEnum, auto

import msgspec
from msgspec.structs import replace

from registry.catalog.name_claims import NameClaims
from registry.model import Bar, Registration, ServiceId, ServiceName

LEADER = "leader"


class LockEnd(StrEnum):
    """Why a holder has lost its lock. The words are a stored format."""

    RELEASED = auto()
    NOT_RENEWED = auto()
    # Its instance has failed, was drained or cut off, or has left.
    NOT_LISTED = auto()
    BROKEN = auto()
    RESTORED = auto()


class Election(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """The leader of a service, or its last one."""

    service_id: ServiceId
    address: str
    # Wall time at which the lead began or ended, for people; 0: not known.
    since_ms: int
    bars: tuple[Bar, ...] = ()
    # None while that registration leads.
    end: LockEnd | None = None

    def shown(self, registration: Registration, ids: tuple[str, ...]) -> Registration:
        """Return what readers see of the instance with these registrations."""
        tags = tuple([tag for tag in registration.tags if not _is_leader(tag)])
        if self.end is None and self.service_id in ids:
            bars = tuple(dict.fromkeys((*registration.bars, *self.bars)))
            return replace(registration, tags=(*tags, LEADER), bars=bars)
        is_same = len(tags) == len(registration.tags)
        return registration if is_same else replace(registration, tags=tags)


class Elections:
    """The elections by service. Invariant: ``claims`` counts the claimant of each."""

    def __init__(self, claims: NameClaims) -> None:
        self._claims = claims
        self.entries: dict[ServiceName, Election] = {}

    def is_vacant(self, name: ServiceName) -> bool:
        """True if a service holds elections, and has no leader."""
        election = self.entries.get(name)
        return election is not None and election.end is not None

    def put(self, name: ServiceName, election: Election, position: int) -> None:
        """Add or replace an election. ``position`` is as in ``NameClaims``."""
        self._claims.add(claimant(name, election.bars), position)
        if (former := self.entries.get(name)) is not None:
            self._claims.remove(claimant(name, former.bars), position)
        self.entries[name] = election

    def drop(self, name: ServiceName, position: int) -> None:
        """Remove an election that exists."""
        self._claims.remove(claimant(name, self.entries.pop(name).bars), position)

    def discard(self, count: int) -> None:
        """Free about ``count`` entries; see ``indexes``."""
        for _ in range(min(count, len(self.entries))):
            self.entries.popitem()

    def __len__(self) -> int:
        return len(self.entries)


def has_leader_tag(registration: Registration) -> bool:
    """True if a registration has the tag ``leader``."""
    return any(map(_is_leader, registration.tags))


def _is_leader(tag: str) -> bool:
    """Consul's API and DNS ignore the letter case of tags."""
    return tag.lower() == LEADER


def claimant(name: ServiceName, bars: tuple[Bar, ...] = ()) -> Registration:
    """Return the registration that stands for an election among the claims on names."""
    return Registration(
        name,
        "",
        0,
        tags=(LEADER,),
        service_id=ServiceId(""),
        generation=0,
        registered_at_ms=0,
        ttl_seconds=0.0,
        bars=bars,
    )
