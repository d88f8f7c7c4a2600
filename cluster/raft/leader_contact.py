"""Tracks the current leader, its last contact, and whether we have caught up."""

from collections.abc import Callable

from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.transport import RaftTransport

# After a replica of a new cluster has caught up, it waits this long for the members to
# agree on a schema. Then it serves requests anyway, because agreement needs all
# members, and one of them may be gone for days.
FIRST_SCHEMA_WITHIN_S = 3.0


class LeaderContact:
    """Tracks contact with the leader, and whether this replica has caught up.

    A replica catches up in two steps, and neither is ever undone:

    1. ``has_leaders_log``: it has applied everything that was committed before it
       started.
    2. ``caught_up``: in addition, it has been the leader, or its lag behind the leader
       has been small (``is_near()``). This step is needed because the first one may
       take minutes, during which the cluster commits more writes.
    """

    def __init__(
        self, core: RaftCore, transport: RaftTransport, is_near: Callable[[], bool]
    ) -> None:
        self._core = core
        self._transport = transport
        self._seen: tuple[str | None, int] = (None, 0)
        self._is_near = is_near
        self.has_leaders_log = False
        self.caught_up = False
        self._caught_up_s = 0.0
        # The newest term in which this process has been the leader; 0 if it never was.
        self.led_term = 0
        self._led_until_s: float | None = None

    @property
    def has_changed(self) -> bool:
        """True if the leader or the term has changed since the last ``note()``."""
        return self._seen != (self._core.leader, self._core.term)

    def is_settled(self) -> bool:
        """True if this replica caught up at least FIRST_SCHEMA_WITHIN_S ago."""
        since_s = library.now_s() - self._caught_up_s
        return self.caught_up and since_s >= FIRST_SCHEMA_WITHIN_S

    def note(self) -> tuple[str | None, int] | None:
        """Return (leader, term) if they have changed since the last call, else None.

        Also updates ``has_leaders_log`` and ``caught_up``.
        """
        core = self._core
        if not self.caught_up:
            self._caught_up_s = library.now_s()
            self.has_leaders_log = self.has_leaders_log or self._has_leaders_log()
            self.caught_up = self.has_leaders_log and (
                core.applied_term == self.led_term or self._is_near()
            )
        seen = (core.leader, core.term)
        if seen == self._seen:
            return None
        self._seen = seen
        return seen

    def _has_leaders_log(self) -> bool:
        """True if we have applied everything that was committed before we started.

        We can tell from the term of the last entry that we have applied. Either of
        these is enough:

        1. This process was the leader in that term.
        2. This process has accepted an append from the leader of that term, and has
           applied the log up to the commit index in the first such append. Without the
           second condition, we might only have replayed old entries from our own disk.

        We look at the entry's term and not at the current leader, because the leader
        may have changed since the entry was applied.
        """
        core = self._core
        if core.applied_term == 0:
            return False
        if core.applied_term == self.led_term:
            return True
        heard_term, heard_commit = self._transport.first_match
        return core.applied_term == heard_term and core.applied_index >= heard_commit

    def led_until(self, heard_s: float) -> None:
        """Note that we stopped leading, and a majority last answered at ``heard_s``."""
        self._led_until_s = heard_s

    def append_age_s(self) -> float | None:
        """Seconds since the last append from another leader; 0.0 while we lead."""
        is_leader = self._core.is_leader
        return 0.0 if is_leader else self._age_s(self._transport.last_append_s)

    def leader_age_s(self) -> float | None:
        """Seconds since we last heard from a leader, or last were the leader.

        This estimates how stale our state may be.
        """
        heard = (self._transport.last_append_s, self._led_until_s)
        return self._age_s(max((h for h in heard if h is not None), default=None))

    def complete_age_s(self) -> float | None:
        """Return the seconds since our log last had all committed entries.

        We know that our log has them while we are the leader, and whenever an append
        arrives whose commit index is not beyond the end of our log.

        This age can grow even while the leader's heartbeats arrive. If a replica stops
        acknowledging entries, for example because its disk is full, the leader stops
        sending it entries after a few MiB. The replica's state then grows stale.
        """
        complete = (self._transport.complete_s, self._led_until_s)
        return self._age_s(max((c for c in complete if c is not None), default=None))

    def is_heard_since(self, at_s: float) -> bool:
        """True if a leader contacted us after ``at_s``.

        On a leader: True if a majority has answered after ``at_s``.
        """
        core = self._core
        if core.is_leader:
            return not core.quorum.voters or core.quorum.heard_s() > at_s
        heard_s = self._transport.last_append_s
        return heard_s is not None and heard_s > at_s

    def _age_s(self, heard_s: float | None) -> float | None:
        if self._core.is_leader:
            return self._core.unconfirmed_s()
        return None if heard_s is None else library.now_s() - heard_s
