"""The leader as this replica knows it: which one, how long silent, and whether this
replica has caught up.
"""

from collections.abc import Callable

from cluster.raft import library
from cluster.raft.core import RaftCore
from cluster.raft.transport import RaftTransport

# A new cluster that has not agreed on a schema this long after catching up serves
# requests anyway. Agreement needs all members, and one may be gone for days.
FIRST_SCHEMA_WITHIN_S = 3.0


class LeaderContact:
    """Tracks contact with the leader, and whether this replica has caught up.

    A replica catches up in two steps, and neither is ever undone:

    1. ``has_leaders_log``: it has all that was committed before its start.
    2. ``caught_up``: it has also led, or been near the leader's index (``is_near()``).
       The first step may have taken minutes, in which the cluster went on.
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
        # The newest term that this replica led since its start.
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
        """Return (leader, term) if they have changed since the last call, else None."""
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
        """True once this replica has applied, since its start, an entry of a term

        1. in which it led itself, or
        2. in which it heard the leader, and has applied all that this leader had
           committed when it was first heard. Without that, the entry may be an old one
           from our own disk.

        Terms decide, not the present leader: it may have changed since the entry was
        applied.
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
        """Seconds since the last append of another leader; 0.0 while leading."""
        return self._age_s(self._transport.last_append_s)

    def leader_age_s(self) -> float | None:
        """How old our state may be: seconds since a leader was heard, or we led."""
        heard = (self._transport.last_append_s, self._led_until_s)
        return self._age_s(max((h for h in heard if h is not None), default=None))

    def complete_age_s(self) -> float | None:
        """Seconds since our log last reached a leader's commit index, or we led.

        A leader sends only a few MiB of entries to a replica that does not acknowledge
        them, for example because its disk is full. After that the replica still hears
        the leader, but its state grows stale.
        """
        complete = (self._transport.complete_s, self._led_until_s)
        return self._age_s(max((c for c in complete if c is not None), default=None))

    def is_heard_since(self, at_s: float) -> bool:
        """True if we heard a leader after ``at_s``, or as leader heard a majority."""
        core = self._core
        if core.is_leader:
            return not core.quorum.voters or core.quorum.heard_s() > at_s
        heard_s = self._transport.last_append_s
        return heard_s is not None and heard_s > at_s

    def _age_s(self, heard_s: float | None) -> float | None:
        if self._core.is_leader:
            return 0.0
        return None if heard_s is None else library.now_s() - heard_s
