"""The members of a cluster: a numbered list of ids, changed by one id at a time.

    (not a member) --add--> joining --has caught up--> voter --remove--> (not a member)

1. A joining member gets the log and counts for no majority, so no write waits for it.
2. Two consecutive lists differ by at most one voter. So each majority of one list has a
   member in common with each majority of the other.
3. Rule 2 holds only for consecutive lists. So a change must be committed before the
   next one begins (Raft dissertation, 4.1).
"""

from collections.abc import Collection
from enum import IntEnum
from typing import Self

import msgspec

# The largest cluster that is allowed. More members would only slow down each write.
MAX_MEMBERS = 7
# Older versions refuse to start in a cluster with more members than this. So this limit
# replaces MAX_MEMBERS while a replica may still be downgraded: see
# ``ClusterConfig.max_members_schema``.
FORMER_MAX_MEMBERS = 5
# The identity that all read replicas share. On its connections to members, a read
# replica appends ``/`` and its own name to this id.
READER_ID = "read-replica.service-registry"


def is_reader(peer: str) -> bool:
    """True if ``peer`` is the id of a read replica. No member's id has a slash."""
    return peer.startswith(READER_ID + "/")


def certified_as(peer: str) -> str:
    """Return the name that the certificate of ``peer`` must have."""
    return READER_ID if is_reader(peer) else peer


class Members(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One version of the member list.

    Invariant: ``ids`` are sorted, and ``joining`` is a subset of ``ids``.
    """

    epoch: int
    ids: tuple[str, ...]
    joining: tuple[str, ...] = ()

    @property
    def voters(self) -> tuple[str, ...]:
        """The members that count for a majority."""
        return tuple(one for one in self.ids if one not in self.joining)

    def every_majority_has_one_of(self, some: Collection[str]) -> bool:
        """True if every majority of the voters includes a member of ``some``."""
        voters = self.voters
        return sum(one in some for one in voters) >= len(voters) - len(voters) // 2

    def is_enough_to_hear(self, some: Collection[str], *, me: str) -> bool:
        """True if ``me`` has heard from enough members to learn of every past election.

        Replica ``me`` started with an empty or outdated disk, so it may have forgotten
        its votes. ``some`` are the members that it has heard from since its start.
        These members are enough if every majority includes at least one of them. Then
        each leader that ``me`` may have helped to elect is known to a member in
        ``some``.

        Some logs may already contain the next member list. So the same must hold for
        the majorities of each list that can follow this one. The exception is a list in
        which ``me`` is the only voter, since no other member could know how ``me`` has
        voted.
        """
        next_ones = [one for one in self.with_other_voters() if one.voters != (me,)]
        return all(one.every_majority_has_one_of(some) for one in (self, *next_ones))

    def with_other_voters(self) -> list[Self]:
        """Return the possible next member lists that have a different set of voters.

        In each of them, either one joining member has become a voter, or one voter was
        removed.
        """
        promoted = [self.promote(one) for one in self.joining]
        return promoted + [self.remove(one) for one in self.voters]

    def add(self, node_id: str) -> Self:
        """Return the next list, in which ``node_id`` is joining."""
        ids, joining = {*self.ids, node_id}, {*self.joining, node_id}
        return self._next(ids, joining)

    def promote(self, node_id: str) -> Self:
        """Return the next list, in which ``node_id`` votes."""
        return self._next({*self.ids}, {*self.joining} - {node_id})

    def remove(self, node_id: str) -> Self:
        """Return the next list, without ``node_id``."""
        return self._next({*self.ids} - {node_id}, {*self.joining} - {node_id})

    def _next(self, ids: set[str], joining: set[str]) -> Self:
        made = (self.epoch + 1, tuple(sorted(ids)), tuple(sorted(joining)))
        return type(self)(*made)

    def is_followed_by(self, other: Self) -> bool:
        """True if ``other`` results from adding, promoting or removing one member."""
        return other in (
            *(self.add(one) for one in {*other.ids} - {*self.ids}),
            *(self.promote(one) for one in self.joining),
            *(self.remove(one) for one in {*self.ids} - {*other.ids}),
        )


# A placeholder that is used until the real member list is known.
NO_MEMBERS = Members(0, ())


class Denial(IntEnum):
    """Why a leader refuses a change; the number goes over the wire."""

    NOT_NEXT = 1
    UNDER_WAY = 2
    NEW_LEADER = 3
    NO_MAJORITY = 4
    OWN_LEAVING = 5
    OLD_VERSION = 6


# The text of each refusal.
DENIALS = {
    Denial.NOT_NEXT: "the members have changed meanwhile",
    Denial.UNDER_WAY: "another change of the members is not finished",
    Denial.NEW_LEADER: "the leader was elected a moment ago",
    Denial.NO_MAJORITY: (
        "too few of the new members can be reached to form a majority: bring the"
        " others back first, or remove a member that is gone"
    ),
    Denial.OWN_LEAVING: "this member is the leader and must hand the lead over first",
    Denial.OLD_VERSION: "a member's version does not support changes: upgrade it",
}

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Members)


def encode(members: Members) -> bytes:
    """Return the content of the log entry for this list."""
    return _encoder.encode(members)


def decode(data: bytes | memoryview) -> Members:
    """Return the list in an entry's content. Raises ValueError."""
    try:
        return _decoder.decode(data)
    except msgspec.MsgspecError as error:
        raise ValueError(f"not a list of members: {error}") from None
