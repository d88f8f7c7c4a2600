"""What is wrong with the cluster, as far as one replica can see: for `GET /cluster`.

`replica_rules` judges each replica. `registry doctor` uses the same rules, but asks
every replica, and so finds more.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace

from registry.diagnosis import replica_rules as rules
from registry.diagnosis.vitals import Vitals
from registry.ports import ClusterView, MemberView
from registry.replication.readiness import is_leader_silent
from registry.support.wording.enumerations import listed
from registry.wire.advice import finding
from registry.wire.cluster import ClusterFinding, WaitingCode
from registry.wire.findings import Finding


def cluster_findings(
    view: ClusterView, vitals: Vitals, degraded: Collection[str]
) -> Iterator[ClusterFinding]:
    """Yield what is wrong with the members, the worst problem first.

    ``degraded`` holds this replica's own problem codes. A read replica reports from its
    feeder's point of view, and reports nothing if it has no feeder.
    """
    if view.is_reader:
        if not (view.feeder and view.caught_up):
            return
        view, degraded = replace(view, node_id=view.feeder), ()
    lost = [
        m for m in view.members if not rules.is_heard(m.connected, _ms(m.contact_age_s))
    ]
    heard = [member for member in view.members if member not in lost]
    # ``apart`` holds the members that are running, but refuse to talk to this replica,
    # because they have acknowledged different writes than this replica has. They must
    # not get the usual advice for a stopped replica: an operator who followed that
    # advice could lose writes.
    apart = [m for m in lost if m.trouble and rules.OTHER_HISTORY in m.trouble.codes]
    me = view.node_id
    # If this replica reports OTHER_HISTORY about itself, that finding already covers
    # its conflicts with the members in ``apart``.
    if rules.OTHER_HISTORY not in degraded:
        for member in apart:
            text = f"{member.node_id} and {me} have acknowledged different"
            text = f"{text} writes. Disks were probably restored from old images"
            yield from _about(member.node_id, finding("histories_differ", text))
        yield from _without_leader(view, degraded, lost)
    for member in (one for one in lost if one not in apart):
        why = f": {member.trouble.text}" if member.trouble else ""
        if member.connected:
            why = f": it is connected, but silent for {member.contact_age_s or 0:.0f} s"
        text = f"{member.node_id} does not answer {me}{why}"
        yield from _about(member.node_id, finding("unreachable", text))
    for member in heard:
        said = member.condition.degraded if member.condition else ()
        if rules.LAGGING in said or (
            member.node_id == me and rules.LAGGING in degraded
        ):
            continue  # The member already reports that it lags.
        if behind := rules.behind(member.node_id, view.lag_of(member)):
            yield from _about(member.node_id, behind)
    same_tokens = {m.node_id: vitals.same_tokens.get(m.node_id) for m in view.members}
    yield from _about("", *rules.other_tokens(me, same_tokens))
    yield from _about(
        me,
        *rules.complaints(me, degraded, vitals.reasons),
        *rules.scarce_room(
            me, degraded, vitals.disk_free_bytes, vitals.disk_free_inodes
        ),
        *rules.slow_disk(me, _ms(vitals.sync_p99_s)),
    )
    for member in heard:
        if (reported := member.condition) is not None:
            other = member.node_id
            yield from _about(other, *rules.complaints(other, reported.degraded, {}))
            yield from _about(other, *rules.slow_disk(other, _ms(reported.sync_p99_s)))


def _without_leader(
    view: ClusterView, degraded: Collection[str], lost: list[MemberView]
) -> list[ClusterFinding]:
    """Explain why this replica cannot reach a leader, or why it serves no reads."""
    me, total = view.node_id, len(view.voters)
    running = total - sum(member.votes for member in lost)
    if not view.recovered:
        return _about(me, finding("not_caught_up", f"{me} still reads its disk"))
    if view.waiting_code == WaitingCode.FOUNDING:
        return _about("", rules.not_founded(running, total))
    if not is_leader_silent(view) and view.caught_up:
        return []
    if running <= total // 2:
        effect = rules.without_majority(can_read=view.caught_up)
        text = f"{me} reaches {running} of {total} replicas, itself included, and"
        text = f"{text} {total // 2 + 1} are needed. {effect}"
        names = listed([member.node_id for member in lost])
        return _about("", finding("majority_unreachable", text, replicas=names))
    if not view.caught_up and rules.EXPLAINED.isdisjoint(degraded):
        return _about(me, rules.not_caught_up(me, view.waiting_for))
    if view.leader is None:
        return _about("", rules.NO_LEADER)
    text = f"{me} does not hear its leader {view.leader}: its answers may be old"
    return _about(me, finding("leader_silent", text)) if is_leader_silent(view) else []


def _about(node_id: str, *found: Finding) -> list[ClusterFinding]:
    return [ClusterFinding(one.code, one.text, one.advice, node_id) for one in found]


def _ms(duration_s: float | None) -> float | None:
    return None if duration_s is None else duration_s * 1000
