"""Decides whether this replica may vote, campaign, and remain the leader.

- A leader that is stopping, or has a nearly full disk, transfers its leadership. A
  replica in such a state does not campaign, unless there is no leader for a while.
  That exception is needed because it may be the only replica with the whole log.
- The same applies to a leader whose disk is much slower than the disks of a majority
  (see `slow_leader`).
- If its disk hangs, a leader steps down, since each write waits for the leader's disk.
  After DISK_HANGS_S the process ends. A full disk returns errors instead of hanging, so
  it does not end the process.
- A leader that gets no answers from a majority steps down. Otherwise its peers, which
  may still receive its heartbeats, would never elect another leader.
- A joining replica neither votes nor campaigns (see `founding`).
"""

from collections.abc import Callable
from typing import NoReturn

from cluster.config import Timing
from cluster.identity import Identity, Standing, first_index
from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.log_writer import LogWriter

# A sync that takes this long ends the process.
DISK_HANGS_S = 30.0
# The time between two checks of the disk counts as at most this long. A longer gap
# means that the process was paused, for example by a hypervisor, so it says nothing
# about the disk.
MAX_GAP_S = 5.0
# A write that begins a new segment of the log takes this many syncs.
SYNCS_PER_WRITE = 4
# A leader gives up its leadership if it has a slow disk, or is asked to remove itself
# from the cluster. It then spends up to this long trying to transfer the leadership,
# and avoids campaigning during that time.
LEAVE_S = 3.0


class Eligibility:
    """Decides whether this replica may vote, campaign, and remain the leader."""

    def __init__(
        self,
        core: RaftCore,
        writer: LogWriter,
        timing: Timing,
        *,
        identity: Callable[[], Identity],
        disk_low: Callable[[], bool],
        leader_age_s: Callable[[], float | None],
        hang_up: Callable[[str], None],
        fatal: Callable[[str], NoReturn],
    ) -> None:
        """``hang_up(peer)`` closes the connections to a peer, so they are redialled."""
        self.is_stopping = False
        self._core = core
        self._writer = writer
        self._timing = timing
        self._is_leaving_until_s = 0.0
        self._identity = identity
        self._disk_low = disk_low
        self._leader_age_s = leader_age_s
        self._hang_up = hang_up
        self._fatal = fatal
        self._began_s = self._disk_checked_s = library.now_s()
        # How long the current sync has hung while this process was running.
        self._seen_hanging_s = 0.0
        self._next_ask_s = 0.0
        self._asked = 0
        # The peers that we ask to take over while this replica gives up its leadership.
        # If this is empty, all voters are asked.
        self._successors: tuple[str, ...] = ()
        self._unheard_since_s: float | None = None

    def may_vote(self) -> bool:
        """True if this replica may vote. It may not while joining (see `founding`)."""
        return self._identity().standing is Standing.MEMBER

    def may_campaign(self) -> bool:
        """True if this replica may start an election now."""
        quorum = self._core.quorum
        if not self.may_vote() or not quorum.is_voter:
            return False
        if not quorum.voters:
            return True
        if self._is_disk_stuck() or self._lacks_beginning():
            return False
        return self._is_fit() or self._is_leaderless()

    def _lacks_beginning(self) -> bool:
        """True if the cluster was restored from a backup whose data this replica lacks.

        Such a replica must not lead. For example, a backup is restored on one of three
        replicas. The two others have empty disks and form a majority. If they elected
        one of themselves, the restored data would be lost.
        """
        return self._core.last_index < first_index(self._identity().cluster_id)

    def _is_fit(self) -> bool:
        return not (self.is_leaving or self._disk_low())

    @property
    def is_leaving(self) -> bool:
        """True if this replica is shutting down, or has been told to ``leave``."""
        until_s = self._is_leaving_until_s
        return self.is_stopping or (until_s > 0.0 and library.now_s() < until_s)

    def leave(self, successors: tuple[str, ...] = ()) -> None:
        """Transfer the leadership to one of ``successors``, or to any voter."""
        self._successors = successors
        self._is_leaving_until_s = library.now_s() + LEAVE_S

    def _is_disk_stuck(self) -> bool:
        """True if the current disk write takes far longer than the previous write."""
        usual_s = SYNCS_PER_WRITE * self._writer.usual_s
        return self._writer.busy_s() > 2 * self._timing.election_max_s + usual_s

    def is_sync_slow(self) -> bool:
        """True if the current sync outlasts a heartbeat interval, but is not stuck."""
        is_slow = self._writer.busy_s() > self._timing.append_period_s
        return is_slow and not self._is_disk_stuck()

    def _is_leaderless(self) -> bool:
        age_s = self._leader_age_s()
        if age_s is None:
            age_s = library.now_s() - self._began_s
        return age_s > 3 * self._timing.election_max_s

    def _others(self) -> tuple[str, ...]:
        """Return the other voters."""
        return self._core.quorum.voters

    def check_disk(self) -> None:
        """Step down while a disk sync hangs; end the process if it hangs too long."""
        hanging_s, now_s = self._writer.hanging_s(), library.now_s()
        gap_s = min(now_s - self._disk_checked_s, MAX_GAP_S)
        self._disk_checked_s = now_s
        self._seen_hanging_s = min(hanging_s, self._seen_hanging_s + gap_s)
        if self._seen_hanging_s > DISK_HANGS_S:
            self._fatal(f"the disk has not answered for {hanging_s:.0f} s")
        if self._others() and self._core.is_leader and self._is_disk_stuck():
            self._core.step_down()

    def after_tick(self) -> None:
        """Give up the leadership if this replica should not lead."""
        if not self._core.is_leader:
            self._unheard_since_s = None
            return
        self.hand_over_if_unfit()
        self.check_quorum()

    def check_quorum(self) -> None:
        """Step down and disconnect from the voters if no majority answers this leader.

        The leader first waits one more append period (heartbeat interval), and checks
        again. If its own process was paused, the answers may have arrived and just not
        have been read yet.
        """
        now_s = library.now_s()
        silent_s = now_s - self._core.quorum.heard_s()
        is_deaf = silent_s > self._timing.leader_fallback_s
        if not self._others() or not self._core.is_leader or not is_deaf:
            self._unheard_since_s = None
            if self._core.is_leader and self._core.unconfirmed_s():
                self._core.show_doubt()
            return
        if self._unheard_since_s is None:
            self._unheard_since_s = now_s
        if now_s - self._unheard_since_s < self._timing.append_period_s:
            return
        self._core.step_down()
        for peer in self._others():
            # Disconnect, so that peers that were still getting our heartbeats notice at
            # once that we have stepped down.
            self._hang_up(peer)

    def hand_over_if_unfit(self) -> None:
        """If this leader is leaving or low on disk, ask peers in turn to take over."""
        if self._is_fit() or not self._core.is_leader:
            return
        is_chosen = library.now_s() < self._is_leaving_until_s
        peers = self._successors if is_chosen and self._successors else self._others()
        now_s = library.now_s()
        if now_s < self._next_ask_s:
            return
        for _ in peers:
            peer = peers[self._asked % len(peers)]
            self._asked += 1
            if self._core.hand_over_to(peer):
                # The peer is about to campaign, so append no entries for a while. With
                # one more entry, our log would be longer than the peer's, and we would
                # refuse it our vote. The pause includes the time of two disk syncs,
                # because the peer syncs its new term before it asks for votes.
                syncs_s = 2 * self._writer.expected_s()
                self._core.hold_proposals(self._timing.election_min_s / 3 + syncs_s)
                self._next_ask_s = now_s + self._timing.election_min_s + syncs_s
                return
