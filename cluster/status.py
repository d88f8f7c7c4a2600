"""A replica's status, as immutable values for users, probes and metrics."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

# In ``ClusterView.waiting_for``, before the names of peers.
OUT_OF_REACH = "; out of reach: "
# The next three are reasons to refuse a hello (`cluster.raft.hello`), and also codes in
# ``ClusterView.degraded``. This replica was removed from the cluster:
REMOVED = "removed"
# A peer's data directory belongs to another cluster:
OTHER_CLUSTER = "other_cluster"
# A peer and this replica have acknowledged different writes, so neither log may replace
# the other (`cluster.raft.history`).
OTHER_HISTORY = "other_history"
# In ``ClusterView.degraded``: this replica's disk went back in time, and the log that
# it has lost is not back yet (`cluster.raft.rollback`).
ROLLED_BACK = "rolled_back"
# In ``ClusterView.degraded``: this replica has fallen far behind a leader whose
# messages arrive (`cluster.raft.nearness`).
LAGGING = "lagging"


def other_cluster_text(peers: str) -> str:
    """Say what to do on a replica whose data is of another cluster than its peers'."""
    return (
        f"this data directory is of another cluster than that of {peers}. If they have"
        " the catalog, empty this directory (in Kubernetes: delete its claim and its"
        " pod), and this replica joins them. After a restore on several machines, one"
        " replica must keep its data: `registry doctor` says which"
    )


def other_history_text(peers: str) -> str:
    """Say what it means that peers have acknowledged other writes than we."""
    return (
        f"this replica and {peers} have acknowledged different writes, probably since"
        " disks were restored from old images. Neither side accepts the other's data:"
        " `registry doctor` says how to choose"
    )


def removal_text(node_id: str) -> str:
    """Say that a replica was removed, and how to bring it back."""
    return (
        f"{node_id} was removed from the cluster. Stop it for good, or bring it back"
        f" by `registry member add {node_id}`"
    )


class Role(StrEnum):
    """The replica's role in its term, as it believes itself."""

    LEADER = "leader"
    # Also a candidate, which follows no leader yet.
    FOLLOWER = "follower"


class WaitingCode(StrEnum):
    """What a replica waits for; `cluster.describe` has the sentences."""

    DATA_DIRECTORY = "data_directory"
    OPERATOR = "operator"
    MEMBERSHIP = "membership"
    EMPTY_DIRECTORY = "empty_directory"
    ACCEPTANCE = "acceptance"
    LOST_LOG = "lost_log"
    FOUNDING = "founding"
    LEADER = "leader"
    LEADER_LOG = "leader_log"
    # The last two occur only if the replica's disk was empty.
    MORE_MEMBERS = "more_members"
    LEADER_WITH_LOG = "leader_with_log"


class TroubleCode(StrEnum):
    """The kinds of trouble with a peer that findings tell apart."""

    OUT_OF_REACH = "out_of_reach"
    # The next code is the reason: see REFUSALS in `cluster.raft.hello`.
    HELLO_REFUSED = "hello_refused"
    # The keys differ, or only one side has a key or a certificate.
    NOT_AUTHENTICATED = "not_authenticated"
    THEIR_CERTIFICATE = "their_certificate_refused"
    OUR_CERTIFICATE = "our_certificate_refused"
    CERTIFICATE_EXPIRED = "certificate_expired"


class Trouble(NamedTuple):
    """Why a connection to a peer fails. Code decides by ``codes``, never by a text."""

    text: str
    # Never empty. A failed handshake adds its `cluster.transport.reasons.Reason`.
    codes: tuple[str, ...] = (TroubleCode.OUT_OF_REACH,)
    # The part of ``text`` that says why a certificate is refused.
    certificate_problem: str = ""


@dataclass(frozen=True, slots=True)
class Condition:
    """What a replica says of itself. No decision of Raft depends on it."""

    # Empty while unknown.
    version: str = ""
    # How long the syncs of its log took in the last minutes; None if there were none.
    sync_p99_s: float | None = None
    # Codes of what is wrong with it.
    degraded: tuple[str, ...] = ()
    # Equal at replicas that admit the same clients; empty from an older version. Only
    # peers may know it, as it could confirm a guess of a weak token.
    access_digest: str = field(default="", repr=False)


@dataclass(frozen=True, slots=True)
class MemberView:
    """What this replica knows of one member (itself included)."""

    node_id: str
    # Its HTTP address from its hello; empty while unknown.
    advertise: str
    connected: bool
    # As of its last keep-alive (at most about a second old); None while unknown.
    applied_index: int | None
    # Seconds since its last frame; 0.0 for this replica itself, None if there was none
    # yet.
    contact_age_s: float | None
    # The newest schema that it understands; None while unknown.
    schema: int | None = None
    # False while it is joining.
    votes: bool = True
    # Where peers reach it, from its hello; empty while unknown.
    address: str = ""
    # Why it cannot be reached now; None if it can.
    trouble: Trouble | None = None
    # True if it has greeted this replica since this replica's start. Before that, its
    # disk may hold acknowledged writes that no other disk has.
    greeted: bool = True
    # What it has said of itself in the last seconds; None for this replica itself, and
    # while unknown.
    condition: Condition | None = None


class Glance(NamedTuple):
    """The part of a status that may change at any moment; cheap to read often."""

    role: Role
    term: int
    applied_index: int
    caught_up: bool


@dataclass(frozen=True, slots=True)
class ClusterView:
    """One replica's view of the cluster at one moment."""

    node_id: str
    cluster_id: str
    epoch: int
    role: Role
    term: int
    leader: str | None
    applied_index: int
    commit_index: int
    last_index: int
    # True once it has led, or been near the leader's index, since its start.
    caught_up: bool
    # Seconds since the leader was last heard (0.0 on the leader); None if it never was.
    contact_age_s: float | None
    stopping: bool
    # Why it has not caught up, as text ("b, c to found the cluster"); empty otherwise.
    waiting_for: str
    # Stable codes of what is wrong now: disk_low, duplicate_id, no_quorum, …
    degraded: tuple[str, ...]
    members: tuple[MemberView, ...]
    # The `WaitingCode` of ``waiting_for``; empty if that is.
    waiting_code: str = ""
    # True once the disk was read. Before that there is not even an old state to serve.
    recovered: bool = True
    # The newest schema that may be written: see `upgrade`.
    written_schema: int = 1
    # True if entries that are not applied here yet may raise that schema.
    may_schema_rise: bool = False
    # How far its state may be behind the leader's; 0.0 while it is near, or unknown.
    lag_s: float = 0.0
    # True if it reports LAGGING, while a majority is known to be near the leader.
    lags_behind_majority: bool = False
    # Seconds since this process took part in founding a cluster with an empty state.
    # None if it has joined or restarted, and in a restored cluster.
    began_empty_s: float | None = None
    # The voters that the settings lack, or list at an address that they have left.
    outdated_peers: tuple[str, ...] = ()

    @property
    def age_s(self) -> float:
        """How old the state may be, whether the leader is silent or is heard late."""
        return max(self.contact_age_s or 0.0, self.lag_s)

    @property
    def voters(self) -> tuple[MemberView, ...]:
        """The members of which a majority elects and commits."""
        return tuple(member for member in self.members if member.votes)

    def lag_of(self, member: MemberView) -> int | None:
        """Return how many committed entries a member has yet to apply, if known.

        Never negative, although the member's figure can be newer than our own commit
        index.
        """
        index = member.applied_index
        return None if index is None else max(0, self.commit_index - index)
