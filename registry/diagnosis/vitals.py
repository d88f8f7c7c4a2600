"""What `GET /cluster` shows and judges beside the view of the cluster."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from registry.wire.cluster import CpuLimit, PartlyReachable


@dataclass(frozen=True, slots=True)
class Vitals:
    """What a replica knows of itself and its machine."""

    version: str
    # The newest schema of commands that the replica knows.
    schema: int
    # Whether other machines may register services without a token or certificate.
    is_open: bool
    # Its wall clock.
    at_ms: int
    # Free space on the disk of the log; None before the first measurement.
    disk_free_bytes: int | None
    # The 99th percentile of the log's syncs in the last minutes; None without syncs.
    sync_p99_s: float | None
    # Files that can still be made there; None also if there is no limit.
    disk_free_inodes: int | None = None
    # The first few such instances. Only the leader knows them.
    partly_reachable: tuple[PartlyReachable, ...] = ()
    # What other replicas can authenticate themselves by: ``certificate``, ``key``, both
    # or, on loopback, nothing.
    raft_security: tuple[str, ...] = ()
    # The same for the connection from here to each member that is connected, by id.
    secured_by: Mapping[str, str] = field(default_factory=dict)
    # The IP address of each member that is connected, by id.
    ip_addresses: Mapping[str, str] = field(default_factory=dict)
    # What exactly is wrong, for codes in ``degraded`` that have several causes.
    reasons: Mapping[str, str] = field(default_factory=dict)
    # This setting must be the same at all replicas.
    consul_agent_per_machine: bool = False
    has_tokens: bool = False
    cpu_limit: CpuLimit | None = None
    # Whether each peer and read replica has our tokens, by id; on a read replica, those
    # of its feeder. Silent and older ones are missing.
    same_tokens: Mapping[str, bool] = field(default_factory=dict)
