"""The settings of one replica."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True, slots=True)
class Timing:
    """Raft's timeouts, tuned for one data centre.

    Use ``multiplied`` for slower networks. Invariant: ``election_min_s`` > 3 *
    ``append_period_s``, as PySyncObj demands.
    """

    append_period_s: float = 0.05
    election_min_s: float = 0.3
    election_max_s: float = 0.6
    # A leader steps down if no majority has answered it for this long.
    leader_fallback_s: float = 0.5
    # After this long without answers from a majority, a leader no longer reports that
    # its state is up to date.
    doubt_s: float = 0.5
    tick_s: float = 0.01
    keep_alive_s: float = 1.0
    # A proposal that gets no answer for this long is repeated with the same batch
    # number.
    attempt_s: float = 1.0
    # Interval at which the peers' high-water marks (how far their logs reach) are saved
    # to disk, if they have changed.
    marks_written_s: float = 10.0
    # How long a candidate accepts votes after it has sent its vote request. A replica
    # that lost its disk has forgotten its votes, so it waits this long before it joins,
    # to let those votes expire. That is safe only if each replica's wait is at least as
    # long as the time for which any candidate accepts votes. So this time is part of
    # the protocol: it is the same in all releases, and nothing may change it.
    vote_counts_s: float = 1.8
    # The largest lag at which a follower still counts as up to date ("near").
    near_s: float = 2.0

    def multiplied(self, factor: float) -> Timing:
        """Return a copy with the timeouts for peers multiplied by ``factor``.

        The heartbeat interval stays the same, and so do the times that clients and
        peers rely on. So the replicas of a cluster may use different factors.
        """
        return replace(
            self,
            election_min_s=self.election_min_s * factor,
            election_max_s=self.election_max_s * factor,
            leader_fallback_s=self.leader_fallback_s * factor,
            attempt_s=self.attempt_s * factor,
        )

    @property
    def lagging_s(self) -> float:
        """The lag above which a replica reports the problem code ``lagging``.

        The code means that the replica hears from a leader, but is far behind that
        leader.
        """
        return 5 * self.near_s


@dataclass(frozen=True, slots=True)
class Limits:
    """Size limits of a replica, and what happens when each is reached."""

    # The most commands in one log entry. An entry is applied as a whole, and this many
    # commands take 1 to 2 ms. The value must not exceed POSITIONS_PER_INDEX (256).
    entry_commands: int = 128
    entry_bytes: int = 256 * KIB
    # A larger command is refused with TooLarge.
    command_bytes: int = 128 * KIB
    # The size limit of a command for which ``ClusterConfig.may_be_large`` is true. A
    # command that exceeds ``entry_bytes`` gets an entry to itself.
    large_command_bytes: int = 640 * KIB
    waiting_commands: int = 16_384
    # If the queued commands would exceed this size, proposals fail with Overloaded.
    waiting_bytes: int = 64 * MIB
    segment_bytes: int = 16 * MIB
    # No snapshot is made before this much log was written since the last one.
    snapshot_log_min_bytes: int = 8 * MIB
    # A snapshot is made once this many bytes of log were written since the last
    # snapshot. It is made earlier if those bytes reach SNAPSHOT_RATIO times the size of
    # the last snapshot.
    snapshot_log_max_bytes: int = 64 * MIB
    # Some old entries are kept although a snapshot covers them, so that a follower that
    # is a little behind needs no snapshot. These are the limits on the number and the
    # total size of those entries. Both limits apply.
    trailing_entries: int = 1_000
    trailing_bytes: int = 16 * MIB
    # The upper limit on the old log that a leader keeps for a slow follower. Below this
    # limit, the leader keeps up to CATCH_UP_RATIO times the size of the last snapshot.
    # (A snapshot smaller than ``snapshot_log_min_bytes`` counts as that size.) A
    # follower that needs even older entries gets a snapshot instead.
    catch_up_max_bytes: int = 256 * MIB
    # With less free disk space than this, writes are refused with DiskLow, and a leader
    # hands over its leadership.
    disk_low_bytes: int = 64 * MIB
    # Disk space that is reserved so that a snapshot, which shortens the log, can still
    # be written when the disk is full.
    reserve_bytes: int = 64 * MIB
    snapshot_piece_bytes: int = 256 * KIB


def none_is_large(_command: bytes, _schema: int) -> bool:
    """Return False, so that no command may exceed ``Limits.command_bytes``.

    This function is the default of ``ClusterConfig.may_be_large``.
    """
    return False


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """The settings of one replica. ``members`` includes its own ``node_id``."""

    node_id: str
    members: tuple[str, ...]
    # Where clients reach this replica. Peers learn this address in the handshake.
    advertise: str = ""
    # The newest command schema that this replica's state machine understands.
    schema: int = 1
    timing: Timing = field(default_factory=Timing)
    limits: Limits = field(default_factory=Limits)
    # The ``host:port`` at which peers reach this replica. The replica announces it in
    # each handshake, since the address in the peers' settings may be outdated.
    address: str = ""
    # ``may_be_large(command, agreed_schema)`` says whether a command may exceed
    # ``Limits.command_bytes``. Older versions have a lower limit on message sizes, and
    # would close the connection on receiving the large command. So the function must
    # return False while the agreed schema still allows a member to run an older
    # version.
    may_be_large: Callable[[bytes, int], bool] = none_is_large
    # Once the members have agreed on this schema, the cluster may have more than five
    # members. Older versions support only five (FORMER_MAX_MEMBERS).
    max_members_schema: int = 1
    # The ``host:port`` of each member according to the settings, by node id.
    peer_addresses: Mapping[str, str] = field(default_factory=dict)
    # True if this replica requires tokens from its clients. It then serves only read
    # replicas that also require tokens.
    has_tokens: bool = False

    @property
    def peers(self) -> tuple[str, ...]:
        """The other members."""
        return tuple(m for m in self.members if m != self.node_id)
