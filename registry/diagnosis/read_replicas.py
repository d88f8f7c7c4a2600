"""Finds problems of the read replicas in a response to `GET /cluster`.

Replicas add these findings to that response, and `registry doctor` collects them. They
are only notes: a read replica has no vote and no data of its own, and may be stopped at
any time.
"""

from collections.abc import Iterator

from registry.diagnosis import replica_rules as rules
from registry.support.wording.enumerations import listed
from registry.wire.advice import finding
from registry.wire.cluster import LEADER_SILENT, Cluster, ClusterFinding, ReadReplica
from registry.wire.findings import Finding

UNFED = "read_replica_unfed"
BEHIND = "read_replica_behind"
TOKENS = "read_replica_tokens"
VERSION = "read_replica_version"
# One shared code for all the problems that are not specific to read replicas.
PROBLEM = "read_replica_problem"
CODES = (UNFED, BEHIND, TOKENS, VERSION, PROBLEM)


def read_replica_findings(cluster: Cluster) -> Iterator[ClusterFinding]:
    """Yield the problems of the read replicas.

    A read replica that has gone silent counts as removed, and gets no finding.
    """
    for one in cluster.read_replicas:
        is_own = one.node_id == cluster.node_id
        if is_own or rules.is_heard(one.connected, one.contact_age_ms):
            for found in _judge(one, cluster, is_own=is_own):
                text = f"read replica {found.text}"
                yield ClusterFinding(found.code, text, found.advice, one.node_id)


def _judge(one: ReadReplica, cluster: Cluster, *, is_own: bool) -> Iterator[Finding]:
    name, degraded = one.node_id, {*(one.degraded or ())}
    if not one.feeder:
        text = f"{name} has no feeder, so its answers are old and its writes fail"
        troubles = (f"{m.node_id} ({m.trouble})" for m in cluster.members if m.trouble)
        if is_own and cluster.waiting_for:
            text = f"{name} has no feeder yet: it waits for {cluster.waiting_for}"
        elif is_own and (unreached := listed(list(troubles))):
            text = f"{text}. It cannot connect to {unreached}"
        yield finding(UNFED, text)
    elif is_own and not cluster.caught_up:
        yield finding(BEHIND, rules.not_caught_up(name, cluster.waiting_for).text)
    elif behind := rules.behind(name, one.lag):
        yield finding(BEHIND, behind.text)
    elif rules.LAGGING in degraded or (
        LEADER_SILENT in degraded and cluster.hears_leader
    ):
        yield finding(BEHIND, f"{name} lags behind the leader, so its answers are old")
    if one.same_tokens is False:
        text = f"{name} has other tokens than the members. So a revoked token may still"
        yield finding(TOKENS, f"{text} work there, or a new one fail")
    versions = sorted({member.version for member in cluster.members} - {""})
    if one.version and versions and one.version not in versions:
        text = f"{name} runs {one.version}, but the members run {listed(versions)}"
        yield finding(VERSION, text)
    reasons = cluster.reasons if is_own else {}
    for complaint in rules.complaints(name, degraded - {rules.LAGGING}, reasons):
        yield Finding(PROBLEM, complaint.text, complaint.advice)
