"""A replica's status, as immutable values for users, probes and metrics."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

# In ``ClusterView.waiting_for``, this text precedes the names of unreachable peers.
OUT_OF_REACH = "; out of reach: "
# REMOVED, OTHER_CLUSTER and OTHER_HISTORY are codes that say why a handshake between
# two replicas is refused (`cluster.raft.hello`). They also appear in
# ``ClusterView.degraded``. REMOVED means that this replica was removed from the
# cluster.
REMOVED = "removed"
# A peer's data directory belongs to another cluster:
OTHER_CLUSTER = "other_cluster"
# A peer and this replica have acknowledged different writes, so neither log may replace
# the other (`cluster.raft.history`).
OTHER_HISTORY = "other_history"
# In ``ClusterView.degraded``: this replica's disk was restored from an old image, and
# the replica has not regained the lost log yet (`cluster.raft.rollback`).
ROLLED_BACK = "rolled_back"
# In ``ClusterView.degraded``: this replica has fallen far behind the leader, although
# the leader's messages arrive (`cluster.raft.nearness`).
LAGGING = "lagging"


def other_cluster_text(peers: str) -> str:
    """Return advice for a replica whose data directory belongs to another cluster."""
    return (
        f"this data directory is of another cluster than that of {peers}. If they have"
        " the catalog, empty this directory (in Kubernetes: delete its claim and its"
        " pod), and this replica joins them. After a restore on several machines, one"
        " replica must keep its data: `registry doctor` says which"
    )


def other_history_text(peers: str) -> str:
    """Return the explanation for a replica whose log conflicts with its peers' logs."""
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
    """The role that a replica believes it has in its current term."""

    LEADER = "leader"
    # Raft's third role, candidate, has no value here. A replica that is running for
    # election reports itself as a follower.
    FOLLOWER = "follower"


class WaitingCode(StrEnum):
    """What a replica waits for before it can serve.

    `cluster.describe` builds the message for each code.
    """

    DATA_DIRECTORY = "data_directory"
    OPERATOR = "operator"
    MEMBERSHIP = "membership"
    EMPTY_DIRECTORY = "empty_directory"
    ACCEPTANCE = "acceptance"
    LOST_LOG = "lost_log"
    FOUNDING = "founding"
    LEADER = "leader"
    LEADER_LOG = "leader_log"
    # The next two codes occur only if the replica started with an empty disk.
    MORE_MEMBERS = "more_members"
    LEADER_WITH_LOG = "leader_with_log"
    # A read replica waits for a member that sends it the state (its feeder).
    FEEDER = "feeder"


class TroubleCode(StrEnum):
    """The kinds of connection problems with a peer that diagnostics distinguish."""

    OUT_OF_REACH = "out_of_reach"
    # One side refused the other's handshake message (hello). In ``Trouble.codes``, this
    # code is followed by a second code with the reason: see REFUSALS in
    # `cluster.raft.hello`.
    HELLO_REFUSED = "hello_refused"
    # The two sides have different Raft keys, or only one side has a Raft key or a
    # certificate.
    NOT_AUTHENTICATED = "not_authenticated"
    THEIR_CERTIFICATE = "their_certificate_refused"
    OUR_CERTIFICATE = "our_certificate_refused"
    CERTIFICATE_EXPIRED = "certificate_expired"


class Trouble(NamedTuple):
    """Why a connection to a peer fails. Programs must use ``codes``, not the text."""

    text: str
    # Contains at least one code. After a failed handshake, it also contains that
    # handshake's `cluster.transport.reasons.Reason`.
    codes: tuple[str, ...] = (TroubleCode.OUT_OF_REACH,)
    # The part of ``text`` that says why a certificate is refused.
    certificate_problem: str = ""


@dataclass(frozen=True, slots=True)
class Condition:
    """A replica's report on its own health. No decision of Raft depends on it."""

    # The replica's software version; empty while unknown.
    version: str = ""
    # The 99th percentile of the replica's log sync times in the last few minutes; None
    # if there were no syncs.
    sync_p99_s: float | None = None
    # Codes of the replica's current problems.
    degraded: tuple[str, ...] = ()
    # A digest of the replica's access settings: replicas that admit the same clients
    # have the same digest. Older versions send none. Only peers may see the digest,
    # since an attacker could use it to check guesses of a weak token.
    access_digest: str = field(default="", repr=False)
    # True while the replica is overloaded, so that its clients wait too long. Always
    # False from older versions.
    is_overloaded: bool = False
    # The names of the read replicas that are connected to this replica. A read replica
    # that stopped sending and then disconnected stays in this list for a while.
    readers: tuple[str, ...] = ()
    # The replica's memory limit; 0 while unknown. A member sends it only to read
    # replicas.
    memory_limit_bytes: int = 0


@dataclass(frozen=True, slots=True)
class MemberView:
    """What this replica knows of one member (itself included), or of a read replica."""

    node_id: str
    # The HTTP address in the member's hello; empty while unknown.
    advertise: str
    connected: bool
    # The member's applied index, from the keep-alive that it sends each second; None
    # while unknown.
    applied_index: int | None
    # Seconds since the member's last message. It is 0.0 for this replica itself, and
    # None if no message has arrived yet.
    contact_age_s: float | None
    # The newest schema that the member understands; None while unknown.
    schema: int | None = None
    # False while the member is joining.
    votes: bool = True
    # The address at which peers reach the member, from its hello; empty while unknown.
    address: str = ""
    # Why the member cannot be reached now; None if it can.
    trouble: Trouble | None = None
    # True if the member has introduced itself in a handshake since this replica
    # started. While this is False, we know nothing about the member's log, which may
    # hold acknowledged writes that no other replica has.
    greeted: bool = True
    # The health report that the member sent in the last few seconds. None if there is
    # no such report, or if the member is this replica itself.
    condition: Condition | None = None
    # Only for a read replica: the member that sends it the log entries (its feeder);
    # empty while it has no feeder.
    feeder: str = ""


class Glance(NamedTuple):
    """The fast-changing part of a replica's status, which is cheap to read often."""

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
    # True if this replica has been up to date at least once since it started. Up to
    # date means that it was the leader, or was at most ``Timing.near_s`` seconds behind
    # the leader.
    caught_up: bool
    # Seconds since the last message from a leader (0.0 on the leader); None if there
    # was no such message. While a disk problem prevents writes to our log, this is
    # instead the time since our log last had all committed entries.
    contact_age_s: float | None
    stopping: bool
    # What this replica waits for before it can serve, as text ("the leader's log");
    # empty if it waits for nothing.
    waiting_for: str
    # Stable codes of the current problems: disk_low, duplicate_id, leader_silent, …
    degraded: tuple[str, ...]
    members: tuple[MemberView, ...]
    # A stable code (`WaitingCode`) for what this replica waits for before it can serve;
    # empty if it waits for nothing.
    waiting_code: str = ""
    # True once the disk was read. Before that there is not even an old state to serve.
    recovered: bool = True
    # The schema on which the cluster's members have agreed. Commands that need a newer
    # schema may not be written yet. See the module `upgrade`.
    written_schema: int = 1
    # True if log entries that are not applied here yet may increase ``written_schema``.
    may_schema_rise: bool = False
    # How far this replica's state may be behind the leader's; 0.0 while the lag is
    # within ``Timing.near_s``, or unknown.
    lag_s: float = 0.0
    # True if this replica lags far behind the leader while a majority of the voters is
    # known to be up to date.
    lags_behind_majority: bool = False
    # Seconds since this process helped to create a new cluster with an empty state.
    # None if the process joined an existing cluster, restarted on existing data, or
    # belongs to a cluster that was restored from a saved state.
    began_empty_s: float | None = None
    # The ids of the voters for which our configured peer list is out of date. Either
    # the voter is missing from that list, or it has moved to another address.
    outdated_peers: tuple[str, ...] = ()
    # Replicas that keep trying to connect, but are not members.
    non_members: tuple[str, ...] = ()
    # True on a read replica, which is not among ``members``.
    is_reader: bool = False
    # On a read replica: the member that sends it the log entries; empty while there is
    # no such member.
    feeder: str = ""
    # The connected read replicas. A read replica copies this list from its feeder.
    readers: tuple[MemberView, ...] = ()

    @property
    def age_s(self) -> float:
        """How stale the state may be, because the leader is silent or we lag."""
        return max(self.contact_age_s or 0.0, self.lag_s)

    @property
    def voters(self) -> tuple[MemberView, ...]:
        """The members that count for a majority in elections and commits."""
        return tuple(member for member in self.members if member.votes)

    def lag_of(self, member: MemberView) -> int | None:
        """Return how many committed entries a member has yet to apply, if known.

        The result is never negative, although the member's applied index can be newer
        than our own commit index.
        """
        index = member.applied_index
        return None if index is None else max(0, self.commit_index - index)
