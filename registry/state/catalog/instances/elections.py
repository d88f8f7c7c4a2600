"""Shows readers which instance is a service's elected leader (since schema 12).

The leader is the holder of the lock ``leader:SERVICE`` (see
``registry.coordination.locks``). The catalog only marks that instance with the tag
``leader``.

1. A service has an election record from the time of its first leader. The record ends
   when the service has neither a leader nor an instance, or when an operator dismisses
   the warning about the missing leader. If the service is down when the record ends,
   the service's outage record keeps the election until the service comes back.
2. While the election record exists, only the leader has the tag. Instances that put the
   tag into their own registration are shown without it.
3. An election claims only the DNS name ``leader.SERVICE``. The leader may be blocked
   from that name, depending on its token, just as if it had registered the tag itself.
4. If several instances share the leader's address, the leader is the one shown for that
   address, so that lists and events show the tag.
5. Since schema 13, an instance loses the leadership when its id is registered at
   another address. The lock's holder may still be running at the old address, and the
   process at the new address has no lock.
"""

import msgspec
from msgspec.structs import replace

from registry.model import Bar, LockEnd, Registration, ServiceId, ServiceName
from registry.state.catalog.commands import Key
from registry.state.catalog.instances.name_claims import Claim, NameClaims, barred_by
from registry.state.catalog.records import When
from registry.state.catalog.store import Store, free, getter
from registry.support.names.addresses import canonical_host
from registry.support.names.leader_tag import LEADER, without_leader_tag

# The values that a service's history records when it gains and loses its leader.
ELECTED, VACANT = "leader:elected", "leader:none"


class Election(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """The current leader of a service, or its last leader if it has none now."""

    service_id: ServiceId
    address: str
    # The wall time at which the leadership began or ended, for display; 0 if unknown.
    since_ms: int
    # Not empty if the leader is blocked from the DNS name ``leader.SERVICE``, because
    # another service had that name first. The block lasts until the next election.
    bars: tuple[Bar, ...] = ()
    # How the leadership ended. None while ``service_id`` is still the leader.
    end: LockEnd | None = None

    def is_led_by(self, ids: tuple[str, ...]) -> bool:
        """True if one of these registrations is the current leader."""
        return self.end is None and self.service_id in ids

    def shown(self, registration: Registration, ids: tuple[str, ...]) -> Registration:
        """Return the registration with the leader tag if one of ``ids`` is the leader.

        Otherwise return it without that tag, even if it was registered with the tag.
        """
        tags = without_leader_tag(registration.tags)
        if self.is_led_by(ids):
            bars = tuple(dict.fromkeys((*registration.bars, *self.bars)))
            return replace(registration, tags=(*tags, LEADER), bars=bars)
        is_same = len(tags) == len(registration.tags)
        return registration if is_same else replace(registration, tags=tags)


class Elections(Store):
    """The current or last leader of each service that uses leader election.

    Invariant: each election reserves the DNS name ``leader.SERVICE`` in ``claims``,
    unless its leader is blocked from that name.
    """

    def __init__(self, claims: NameClaims) -> None:
        self._claims = claims
        self.entries: dict[ServiceName, Election] = {}
        self.get = getter(self.entries)
        # The services whose leader has just been moved to another address by the
        # current command. Such a leader loses the leadership, because the process at
        # the new address holds no lock.
        self.moved: list[tuple[ServiceName, When]] = []
        self.concerns_while = self.entries

    def concerns(self, key: Key, service_id: ServiceId, is_separate: bool) -> bool:
        return key[0] in self.entries

    def as_shown(self, registration: Registration) -> Registration:
        """Return a registration with the leader tag added or removed as needed.

        The service's election decides whether the registration has the tag.
        """
        election = self.get(registration.name)
        if election is None:
            return registration
        return election.shown(registration, (registration.service_id,))

    def bars_of(
        self, leader: Registration, rights: tuple[str, ...] | None
    ) -> tuple[Bar, ...]:
        """Check whether a new leader is blocked from the DNS name ``leader.SERVICE``.

        The leader can be blocked if another service had that name first. The result
        then holds one ``Bar``, which names that other service. Otherwise the result is
        (). ``rights`` are the permissions of the leader's token, as in ``Register``.
        """
        name, bars = leader.name, leader.bars
        if rights is not None:
            bars += self._claims.bars(claimant(name), rights)
        senior = barred_by(claimant(name, bars), LEADER)
        return (Bar(name, LEADER, ServiceName(senior)),) if senior else ()

    def may_have_own_tags(self, name: ServiceName) -> bool:
        """True if an instance of the service may have registered with the leader tag.

        True may be a false positive, but False is always correct. Call this only for a
        service without an election.
        """
        return self._claims.is_registered(name, LEADER) or name in self._claims.barred

    def is_vacant(self, name: ServiceName) -> bool:
        """True if a service uses leader election, and has no leader now."""
        election = self.entries.get(name)
        return election is not None and election.end is not None

    def put(self, name: ServiceName, election: Election, position: int) -> None:
        """Add or replace an election, and reserve the DNS name ``leader.SERVICE``.

        ``position`` is the command's log position. If another service wants the same
        DNS name, the log positions show which service had the name first. If
        ``position`` is 0, the reservation is stored without a position.
        """
        self._claims.add_claims(_claims_of(name, election), position)
        if (former := self.entries.get(name)) is not None:
            self._claims.remove_claims(_claims_of(name, former), position)
        self.entries[name] = election

    def drop(self, name: ServiceName, position: int) -> None:
        """Remove an election that exists."""
        self._claims.remove_claims(_claims_of(name, self.entries.pop(name)), position)

    def note_move(self, new: Registration, when: When) -> None:
        """Notice if a service's leader has registered again at another address.

        ``new`` is a registration that was just stored. If it has the leader's id but
        another address, add the service to ``moved``, so that the leadership is ended.
        """
        election = self.entries.get(new.name)
        if election is None or not election.is_led_by((new.service_id,)):
            return
        host, _, port = election.address.rpartition(":")
        if (canonical_host(host), int(port)) != (canonical_host(new.host), new.port):
            self.moved.append((new.name, when))

    def discard(self, count: int) -> bool:
        return free(count, self.entries)


def _claims_of(name: ServiceName, election: Election) -> tuple[Claim, ...]:
    return () if election.bars else ((name, LEADER),)


def claimant(name: ServiceName, bars: tuple[Bar, ...] = ()) -> Registration:
    """Return a dummy registration for the service, with only the leader tag.

    The rules that block a name are written for registrations. With this dummy, they can
    be applied to an election too.
    """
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
