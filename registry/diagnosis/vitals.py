"""Facts about a replica, which `GET /cluster` combines with the cluster view."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from registry.wire.cluster import CpuLimit, PartlyReachable


@dataclass(frozen=True, slots=True)
class Vitals:
    """A replica's facts about itself and its machine."""

    version: str
    # The newest command schema that the replica supports.
    schema: int
    # Whether other machines may register services without a token or certificate.
    is_open: bool
    # The replica's wall-clock time.
    at_ms: int
    # Free space on the disk of the log; None before the first measurement.
    disk_free_bytes: int | None
    # The p99 duration of the Raft log's fsyncs in the last few minutes. None if there
    # was no fsync.
    sync_p99_s: float | None
    # Free inodes on the disk of the log; None if not measured yet, or if there is no
    # limit.
    disk_free_inodes: int | None = None
    # The first few instances that only some replicas can reach. Only the leader has
    # this list.
    partly_reachable: tuple[PartlyReachable, ...] = ()
    # How other replicas can authenticate: ``certificate``, ``key`` (the Raft key), or
    # both. The tuple may be empty if the replicas talk over loopback.
    raft_security: tuple[str, ...] = ()
    # How the connection to each connected member is authenticated, by member id.
    secured_by: Mapping[str, str] = field(default_factory=dict)
    # The IP address of each member that is connected, by id.
    ip_addresses: Mapping[str, str] = field(default_factory=dict)
    # For each problem code in ``degraded`` that can have several causes: its actual
    # cause.
    reasons: Mapping[str, str] = field(default_factory=dict)
    # This setting must be the same at all replicas.
    consul_agent_per_machine: bool = False
    has_tokens: bool = False
    cpu_limit: CpuLimit | None = None
    # Whether each peer and read replica has the same tokens as we do, by id. If we are
    # a read replica, we compare our tokens with our feeder's. Replicas that are silent
    # or run an older release are left out.
    same_tokens: Mapping[str, bool] = field(default_factory=dict)
