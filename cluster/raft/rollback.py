"""What a replica does after its disk was restored from an old image.

    member --a peer remembers more of our log than we have--> behind
    behind --a member of every majority has sent its term--> following
    following --has caught up with a leader, and our log is as long again--> member

A restored disk lacks entries that its replica has acknowledged, and votes that it has
cast. If the replica just carried on, it could help to form a majority that lacks
acknowledged writes.

The replica learns of the loss from its peers. Their hellos say how far its log once
reached (its high-water mark, see `high_water`). The replica cannot be part of a
majority before it has received such a hello. So it notices the loss again after each
start, and need not store the states above on disk.

1. A replica that is behind takes no part in Raft. It first waits until
   ``vote_counts_s`` have passed since its start. It then collects the terms of its
   peers, until every majority includes a peer that has sent its term. It adopts the
   newest of these terms, and acts as if it had already voted in that term. As a result,
   it never follows a leader that it once helped to replace, and never votes twice.
   (Rules 3 and 4 in `founding` do the same for an empty disk.)
2. The replica then follows a leader, but neither votes nor campaigns until it has
   caught up. So an election needs a majority that does not include this replica. Such a
   majority forms only if one of its logs has all acknowledged writes.
3. There is one exception to rule 2. The replica may vote or campaign if all other
   voters are connected, and no log is newer than the candidate's. Such an election
   loses no entry that still exists on any disk. So even if most disks were restored,
   the cluster can recover by itself, with the newest log.
4. Two restored replicas that start together could elect a leader before the third
   replica has told them how far their logs once reached. So a replica that has just
   started takes no part in elections until it has a hello from every other voter, or
   GREETING_TIMEOUTS election timeouts have passed.
5. If a peer's hello says that an entry is committed, a replica votes for no candidate
   that lacks this entry. If no disk was restored, this rule costs nothing, because a
   majority has the entry anyway. If disks were restored, the rule protects entries that
   the high-water marks do not cover.
6. Once a replica has caught up after its start, it has the same log as a majority. It
   ignores high-water marks from then on. If a mark says that its log was once longer,
   the cluster has two conflicting histories, which `history` deals with.
7. A leader steps down if a peer has more entries of the leader's own term than the
   leader has. This happens if a majority of restored replicas has elected this leader
   for a term that already had a leader. The peer's log may then safely replace the
   leader's, because nothing was written since that election. (If something had been
   written, `history` would have refused the peer.)

High-water marks lag by up to a second. So it is possible that only the leader knows
what a follower acknowledged in the last second before its disk was lost.
"""

from collections.abc import Callable

from cluster.config import Timing
from cluster.identity import Identity, Standing
from cluster.ports import Report
from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.high_water import HighWater
from cluster.raft.journal import RaftJournal
from cluster.raft.leader_contact import LeaderContact
from cluster.raft.peers import Peer, Peers

GREETING_TIMEOUTS = 2


class Rollback:
    """Tracks whether our disk has lost part of the log, and what we may do then."""

    def __init__(
        self,
        core: RaftCore,
        journal: RaftJournal,
        peers: Peers,
        leader_contact: LeaderContact,
        timing: Timing,
        *,
        identity: Callable[[], Identity],
        report: Report,
    ) -> None:
        self._core = core
        self._journal = journal
        self._peers = peers
        self._leader_contact = leader_contact
        self._identity = identity
        self._report = report
        now_s = library.now_s()
        self._greeted_by_s = now_s + GREETING_TIMEOUTS * timing.election_max_s
        self._hears_from_s = now_s + timing.vote_counts_s
        # How far our log once reached, according to the peers. None unless our disk has
        # lost part of that log.
        self._lost: HighWater | None = None
        # The Raft term that each peer has reported since we noticed that our disk lost
        # data. We follow no leader until we have heard from enough peers: however a
        # majority is formed, it must include one of them.
        self._terms: dict[str, int] = {}
        self._is_following = False
        # Term and index of the newest entry that is known to be committed.
        self._committed_end = (0, 0)
        # How often this replica found that its disk had lost data, for the metrics.
        self.found = 0

    @property
    def is_behind(self) -> bool:
        """True while this replica's disk lacks entries or votes that it once had."""
        return self._lost is not None

    @property
    def is_deaf(self) -> bool:
        """True while this replica has lost data, and may not follow a leader yet.

        The replica must first learn the current terms of enough peers. However a
        majority is formed, it must include one of those peers (rule 1 at the top of
        this file).
        """
        return self._lost is not None and not self._is_following

    def remembered(self, peer: str, mark: HighWater) -> None:
        """Compare our log with a peer's record of how far our log once reached."""
        is_member = self._identity().standing is Standing.MEMBER
        reaches = self._journal.reaches
        if not is_member or self._leader_contact.has_leaders_log:
            return
        if not mark.is_beyond(reaches) or not self._core.quorum.voters:
            return
        if self._lost is None:
            self.found += 1
            fields: dict[str, object] = {
                "peer": peer,
                "last_index": reaches.last_index,
                "once": mark.last_index,
                "term": reaches.term,
                "once_term": mark.term,
            }
            self._report("this disk went back in time", fields)
        self._lost = mark.joined(self._lost)
        self._core.step_down()

    def heard_committed(self, end: tuple[int, int]) -> None:
        """Note the (term, index) of an entry that a member reports as committed."""
        self._committed_end = max(self._committed_end, end)

    def compared(self, peer: str, theirs: HighWater) -> None:
        """As leader, step down if the peer has more entries of our term than we do.

        That can happen if restored replicas have elected us for a term that already had
        a leader (rule 7 at the top of this file). Call this only for a peer whose log
        does not contradict ours.
        """
        core, ours = self._core, self._journal.reaches
        if core.is_leader and theirs.last_term == core.term and theirs.end > ours.end:
            event = "another replica has newer writes, so this one leads no more"
            self._report(event, {"peer": peer})
            core.step_down()

    def heard(self, peer: str, term: int) -> None:
        """Note that the member ``peer`` reports ``term`` as its current term."""
        if self.is_deaf and library.now_s() >= self._hears_from_s:
            self._terms[peer] = term
            self._follow_if_safe()

    def _follow_if_safe(self) -> None:
        lists = [self._journal.member_lists.present]
        hellos = [self._peers[peer].hello for peer in self._terms]
        lists += [hello.member_list for hello in hellos if hello is not None]
        newest, me = max(lists, key=lambda one: one.epoch), self._identity().node_id
        if self._lost is None or not newest.is_enough_to_hear(self._terms, me=me):
            return
        self._is_following = True
        term = max(self._core.term, self._lost.term, *self._terms.values())
        self._core.set_term(term, me)
        self._core.step_down()

    def check(self) -> None:
        """Become a full member again if the lost part of the log is back."""
        if self._lost is None or not self._is_following:
            return
        is_back = self._journal.reaches.end >= self._lost.end
        if is_back and self._leader_contact.has_leaders_log:
            self._lost = None
            self._core.adopt_vote(self._core.leader or self._identity().node_id)
            self._report("the lost part of the log is back", {})

    # -- elections

    def may_campaign(self) -> bool:
        """True if this replica may start an election."""
        return self.may_vote(self._journal.reaches.end)

    def may_vote(self, candidate_end: tuple[int, int]) -> bool:
        """True if we may vote for a candidate whose log ends at this (term, index)."""
        if not self._core.quorum.voters:
            return True  # We are the only voter.
        if candidate_end < self._committed_end:
            return False
        if self._lost is None:
            return self._is_greeted()
        return self._is_following and self._is_newest(candidate_end)

    def _is_greeted(self) -> bool:
        if library.now_s() >= self._greeted_by_s:
            return True
        return all(one.hello is not None for one in self._other_voters())

    def _other_voters(self) -> list[Peer]:
        return [self._peers.find(str(one)) for one in self._core.quorum.voters]

    def _is_newest(self, end: tuple[int, int]) -> bool:
        """True if we know where each voter's log ends, and none ends after ``end``."""
        return self._journal.reaches.end <= end and all(
            one.is_connected and one.log_end is not None and one.log_end <= end
            for one in self._other_voters()
        )
