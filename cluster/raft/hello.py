"""The hello that replicas exchange at every handshake, and the reasons to refuse one.

The transport authenticates each hello. If a hello is refused, both replicas show the
reason in their status.

If the two replicas have different member lists, the newer list decides which replicas
are members. It does not matter how old the other list is. So a replica that has missed
a change of the members can still connect to the leader, and learn of the change.
"""

import msgspec

from cluster.config import KIB
from cluster.identity import FORMAT_VERSION, Identity
from cluster.members import Members
from cluster.raft.high_water import HighWater
from cluster.raft.history import Run
from cluster.raft.wire import INCARNATION_BYTES, Count
from cluster.status import OTHER_CLUSTER, OTHER_HISTORY, REMOVED

# The size limit of an encoded hello. The transport refuses longer ones.
HELLO_BYTES = 4 * KIB

NOT_A_MEMBER = "not_a_member"
REFUSALS = {
    "bad_hello": "a hello could not be understood",
    "newer_format": "one side runs a version that is too new for the other",
    "older_version": "one side runs a version that is too old for the other members",
    "wrong_id": "one side has another node id than the other expects",
    NOT_A_MEMBER: "one of us is not a member there: `registry member add` adds it",
    REMOVED: "this replica was removed from the cluster",
    "left": "one side was removed from the cluster",
    "member_list_differs": "its member list differs from ours",
    OTHER_CLUSTER: "the two data directories belong to different clusters",
    OTHER_HISTORY: "each side has acknowledged writes that the other side lacks",
    "duplicate_id": "another live process uses the same node id",
}


class Logs(msgspec.Struct, frozen=True, array_like=True):
    """What a hello says about the sender's log, and about the other members' logs."""

    reaches: HighWater
    commit_index: Count
    # The terms in the sender's log, with the index at which each begins.
    history: tuple[Run, ...]
    # How far the log of each other member once reached, as the sender remembers it. A
    # member uses this to detect that its disk was restored from an old image.
    marks: dict[str, HighWater]

    @property
    def last_committed(self) -> tuple[int, int]:
        """Term and index of the last entry that the sender knows to be committed."""
        terms = [r.term for r in self.history if r.first_index <= self.commit_index]
        return (terms[-1], self.commit_index) if terms else (0, 0)


class Hello(msgspec.Struct, frozen=True, array_like=True):
    """What a replica tells its peers about itself."""

    format: int
    node_id: str
    incarnation: bytes
    cluster_id: str
    epoch: int
    members: tuple[str, ...]
    term: Count
    advertise: str
    schema: int
    # The ``host:port`` at which peers reach the sender. Older versions leave it empty.
    address: str = ""
    # The members that do not vote yet.
    joining: tuple[str, ...] = ()
    # True if the sender's version supports adding and removing members.
    knows_changes: bool = False
    # The ``host:port`` at which the sender reaches each of its peers, by node id. This
    # helps while a peer's DNS name resolves to an outdated address. The addresses are
    # only hints: the handshake proves each peer's identity.
    peer_addresses: dict[str, str] = {}
    # The state of the sender's log. None if the sender's version is too old to know the
    # message `LogEnd`.
    logs: Logs | None = None
    # True if the sender's version knows the message `Condition`.
    knows_condition: bool = False
    # True if the sender's version answers the message `IndexQuery`.
    knows_index_query: bool = False
    # True if the sender's version answers the message `ReadQuery`.
    knows_read_query: bool = False
    # True if the sender's version knows the messages `Question` and `Answer`.
    knows_questions: bool = False

    @property
    def member_list(self) -> Members:
        """The newest member list that the sender knows to be committed."""
        return Members(self.epoch, self.members, self.joining)


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Hello)


def encode(hello: Hello) -> bytes:
    """Return the hello as bytes.

    If it is too long, the peers' addresses are left out. If it is still too long, the
    history of terms is left out as well.
    """
    data = _encoder.encode(hello)
    if len(data) > HELLO_BYTES and hello.peer_addresses:
        hello = msgspec.structs.replace(hello, peer_addresses={})
        data = _encoder.encode(hello)
    if len(data) > HELLO_BYTES and hello.logs is not None:
        logs = msgspec.structs.replace(hello.logs, history=())
        data = _encoder.encode(msgspec.structs.replace(hello, logs=logs))
    return data


def decode(data: bytes) -> Hello | None:
    """Return the hello in ``data``, or None if it is invalid."""
    try:
        hello = _decoder.decode(data)
    except msgspec.MsgspecError, UnicodeDecodeError:
        return None
    return hello if len(hello.incarnation) == INCARNATION_BYTES else None


def refusal(
    me: Identity, min_schema: int, peer: str, hello: Hello | None
) -> str | None:
    """Return the code of the reason to refuse this hello, or None to accept it."""
    if hello is None:
        return "bad_hello"
    if hello.format > FORMAT_VERSION:
        return "newer_format"
    if hello.schema < min_schema or (me.epoch > 1 and not hello.knows_changes):
        return "older_version"
    if hello.node_id != peer:
        return "wrong_id"
    if me.cluster_id and hello.cluster_id:
        if me.cluster_id != hello.cluster_id:
            return OTHER_CLUSTER
        return _refusal_among_members(me, peer, hello)
    # At least one of the two replicas has no cluster yet. The member list of such a
    # replica comes only from its settings. So it is the other replica's list that must
    # include it: the peer's list must include us if we have no cluster, and our list
    # must include the peer if the peer has none.
    knows_us = me.node_id in hello.members or bool(me.cluster_id)
    if not knows_us or (peer not in me.members and not hello.cluster_id):
        return NOT_A_MEMBER
    if me.cluster_id == hello.cluster_id and me.members != hello.members:
        return "member_list_differs"
    return None


def _refusal_among_members(me: Identity, peer: str, hello: Hello) -> str | None:
    if hello.epoch > me.epoch:
        return None if me.node_id in hello.members else "left"
    if peer not in me.members:
        return REMOVED
    if hello.epoch == me.epoch and hello.members != me.members:
        return "member_list_differs"
    return None
