"""Builds the response to `GET /cluster`."""

from collections.abc import Sequence
from dataclasses import replace
from typing import cast

from msgspec import UNSET
from msgspec.structs import asdict

from registry.diagnosis.cluster_findings import cluster_findings
from registry.diagnosis.read_replicas import read_replica_findings
from registry.diagnosis.vitals import Vitals
from registry.ports import READER_ID, ClusterView, Condition, MemberView
from registry.wire.cluster import (
    NEEDS_NO_DISK,
    Cluster,
    Credential,
    KeyUsage,
    LockUsage,
    Member,
    ReadReplica,
    SecuredBy,
)


def cluster_answer(
    view: ClusterView,
    vitals: Vitals,
    degraded: Sequence[str],
    client_address: str,
    key_store: KeyUsage | None = None,
    locks: LockUsage | None = None,
    datacenter: str = "",
) -> Cluster:
    """Describe the cluster. ``degraded`` holds this replica's problem codes."""
    own = Condition(vitals.version, vitals.sync_p99_s, tuple(degraded))
    answer = Cluster(
        node_id=view.node_id,
        role="leader" if view.role == "leader" else "follower",
        term=view.term,
        leader=view.leader,
        index=view.applied_index,
        cluster_id=view.cluster_id,
        epoch=view.epoch,
        caught_up=view.caught_up,
        contact_age_ms=_age_ms(view.contact_age_s),
        degraded=list(degraded),
        waiting_for=view.waiting_for,
        members=[_member(m, view, vitals, own) for m in view.members],
        version=vitals.version,
        schema=vitals.schema,
        open=vitals.is_open,
        time_ms=vitals.at_ms,
        disk_free_bytes=NEEDS_NO_DISK if view.is_reader else vitals.disk_free_bytes,
        sync_p99_ms=_rounded_ms(vitals.sync_p99_s),
        partly_reachable=list(vitals.partly_reachable),
        written_schema=view.written_schema,
        client_address=client_address,
        raft_security=cast(list[Credential], list(vitals.raft_security)),
        disk_free_inodes=vitals.disk_free_inodes,
        reasons=dict(vitals.reasons),
        findings=list(cluster_findings(view, vitals, degraded)),
        consul_agent_per_machine=vitals.consul_agent_per_machine,
        tokens=vitals.has_tokens,
        key_store=key_store,
        locks=locks,
        datacenter=datacenter,
        waiting_code=view.waiting_code,
        outdated_peers=list(view.outdated_peers),
        non_members=list(view.non_members),
        is_read_replica=view.is_reader,
        feeder=view.feeder,
        read_replicas=[
            ReadReplica(**asdict(_member(one, view, vitals, own)), feeder=one.feeder)
            for one in _readers(view, vitals)
        ],
        cpu_limit=vitals.cpu_limit or UNSET,
    )
    answer.findings += read_replica_findings(answer)
    return answer


def _readers(view: ClusterView, vitals: Vitals) -> list[MemberView]:
    """Return the read replicas.

    If this replica is a read replica, it is described by its own state instead of by
    what its feeder reports.
    """
    found = {one.node_id: one for one in view.readers}
    if view.is_reader:
        unseen = MemberView(view.node_id, "", False, None, None, votes=False)
        found[view.node_id] = replace(
            found.get(view.node_id, unseen),
            connected=bool(view.feeder),
            applied_index=view.applied_index,
            contact_age_s=0.0,
            schema=vitals.schema,
            feeder=view.feeder,
        )
    return [found[name] for name in sorted(found)]


def _member(
    member: MemberView, view: ClusterView, vitals: Vitals, own: Condition
) -> Member:
    condition = own if member.node_id == view.node_id else member.condition
    known, trouble = condition or Condition(), member.trouble
    link = member.node_id if member in view.members else f"{READER_ID}/{member.node_id}"
    return Member(
        node_id=member.node_id,
        http=member.advertise,
        connected=member.connected,
        index=member.applied_index,
        lag=view.lag_of(member),
        contact_age_ms=_age_ms(member.contact_age_s),
        trouble=trouble.text if trouble else "",
        votes=member.votes,
        raft=member.address,
        schema=member.schema,
        secured_by=cast(SecuredBy, vitals.secured_by.get(link, "")),
        ip_address=vitals.ip_addresses.get(link, ""),
        greeted=member.greeted,
        version=known.version,
        sync_p99_ms=_rounded_ms(known.sync_p99_s),
        degraded=None if condition is None else list(condition.degraded),
        same_tokens=vitals.same_tokens.get(member.node_id),
        trouble_codes=list(trouble.codes) if trouble else [],
        certificate_problem=trouble.certificate_problem if trouble else "",
    )


def _age_ms(age_s: float | None) -> int | None:
    return None if age_s is None else int(age_s * 1000)


def _rounded_ms(duration_s: float | None) -> float | None:
    return None if duration_s is None else round(duration_s * 1000, 1)
