"""The members as one read replica sees them, and which of them should feed it. Pure.

Silence is counted in polls, not in seconds. So a read replica whose own event loop has
stood still does not take the members for dead.
"""

from dataclasses import dataclass
from random import Random

from cluster.status import REMOVED, ClusterView, Role

# A member is silent after this many polls without a message.
SILENT_POLLS = 5
# A member is stale if it has not heard its leader for this long.
STALE_S = 0.6
# This many read replicas share a feeder before the next member gets any. Their writes
# then share its log entries, each of which costs the leader the same.
GROUP = 8
# The chance, at each choice, to move to a member that is no better, but comes first by
# GROUP. It is small, so that the read replicas do not all move at once.
BALANCE_CHANCE = 0.01


@dataclass(slots=True, eq=False)
class Source:
    """One connected member."""

    node_id: str
    view: ClusterView | None = None
    # When the poll was sent that ``view`` answers, and when the last one was.
    asked_s: float = 0.0
    polled_s: float = float("-inf")
    unanswered: int = 0
    # When its addresses of the other members were last used.
    hinted_s: float = float("-inf")

    @property
    def may_feed(self) -> bool:
        """True if it has a state, and is not about to go."""
        view = self.view
        if view is None or not view.caught_up:
            return False
        return not view.stopping and REMOVED not in view.degraded

    @property
    def is_silent(self) -> bool:
        """True if nothing has arrived for several polls."""
        return self.unanswered >= SILENT_POLLS

    @property
    def is_current(self) -> bool:
        """True if it answers, and follows a leader closely."""
        view = self.view
        if view is None or self.is_silent:
            return False
        return view.leader is not None and view.age_s <= STALE_S

    @property
    def flaws(self) -> tuple[bool, ...]:
        """What speaks against it as a feeder, the worst first."""
        view = self.view
        assert view is not None
        return (
            self.is_silent,
            not self.is_current,
            "disk_low" in view.degraded,
            view.role is Role.LEADER,
        )

    def turn(self, me: str) -> tuple[int, str]:
        """Return its place among equally good feeders, for the read replica ``me``."""
        readers = self.view.readers if self.view else ()
        others = sum(r.feeder == self.node_id and r.node_id != me for r in readers)
        return others // GROUP, self.node_id


def choose(
    fit: list[Source], present: Source | None, me: str, random: Random
) -> Source | None:
    """Return the best feeder among ``fit``; the present one, if it is as good."""
    if not fit:
        return None
    best = min(fit, key=lambda one: (one.flaws, one.turn(me)))
    if present is None or present not in fit or best.flaws < present.flaws:
        return best
    return best if random.random() < BALANCE_CHANCE else present
