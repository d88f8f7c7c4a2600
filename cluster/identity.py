"""A replica's identity, which is in every segment, snapshot and handshake.

The id of a cluster says at which index its log begins. The log of `4f0c52aab1d90e37`
begins at index 1, with an empty state. The log of `4f0c52aab1d90e37-3b9ad8f1` begins at
index 0x3b9ad8f1, with a state that was restored from a backup. So a replica can see
from the id alone whether its own log ends before the cluster's first index.
"""

import re
from enum import StrEnum

import msgspec
from msgspec import UNSET, UnsetType

from cluster.members import Members

# The format version of log segments, snapshots, and handshake messages (hellos). When
# reading them, we accept this version and older ones.
FORMAT_VERSION = 1

_RESTORED = re.compile(r"[0-9a-f]{16}-([0-9a-f]{1,16})")


def new_cluster_id(bits: int, *, first_index: int = 1) -> str:
    """Return the id of a new cluster; ``bits`` is a random 64-bit number."""
    return f"{bits:016x}" + ("" if first_index == 1 else f"-{first_index:x}")


def first_index(cluster_id: str) -> int:
    """Return the index at which the log of a cluster begins."""
    restored = _RESTORED.fullmatch(cluster_id)
    return int(restored[1], 16) if restored else 1


class Standing(StrEnum):
    """Whether a replica may take part in elections.

    ``empty``: the replica belongs to no cluster yet.

    ``member``: the replica votes, and may become a candidate.

    ``joining``: the replica started with an empty disk in a cluster that has held
    elections. It may have voted before its disk was lost, so it neither votes nor
    becomes a candidate until it has caught up.
    """

    EMPTY = "empty"
    MEMBER = "member"
    JOINING = "joining"


class Identity(msgspec.Struct, frozen=True):
    """A replica's node id, cluster id and member list, without any addresses.

    Invariants: ``cluster_id`` is empty if and only if ``standing`` is ``empty``.
    ``members`` is sorted and contains ``node_id``.

    ``joining`` lists the members that do not vote yet. If there are none, the field is
    left out of the encoding, so that older versions can read the identity.
    """

    node_id: str
    cluster_id: str = ""
    epoch: int = 1
    members: tuple[str, ...] = ()
    standing: Standing = Standing.EMPTY
    joining: tuple[str, ...] | UnsetType = UNSET

    @property
    def member_list(self) -> Members:
        """The newest list of members that this replica knows to be committed."""
        return Members(self.epoch, self.members, self.joining or ())

    def with_members(self, member_list: Members) -> Identity:
        """Return this identity with another list of members."""
        return msgspec.structs.replace(
            self,
            epoch=member_list.epoch,
            members=member_list.ids,
            joining=member_list.joining or UNSET,
        )
