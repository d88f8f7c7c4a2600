"""A read replica's view of the members, and the choice of its feeder.

A member's silence is measured in unanswered polls, not in seconds. So a read replica
whose own event loop was blocked does not mistake the members for dead.
"""

from dataclasses import dataclass
from random import Random

from cluster.status import REMOVED, ClusterView, Role

# A member counts as silent after this many polls without any message from it.
SILENT_POLLS = 5
# A member counts as stale if it has had no contact with its leader for this long.
STALE_S = 0.6
# How many read replicas one member should feed before the next member is used. All read
# replicas prefer the same member as their feeder until it feeds this many. This saves
# work for the leader: read replicas forward their writes through their feeder, and
# writes that go through the same feeder share log entries.
GROUP = 8
# If several members are equally good feeders, one of them is preferred (see GROUP).
# Each time a read replica chooses a feeder, it switches to the preferred member with
# this probability. The probability is small, so that the read replicas do not all
# switch at once.
BALANCE_CHANCE = 0.01


@dataclass(slots=True, eq=False)
class Source:
    """One connected member."""

    node_id: str
    view: ClusterView | None = None
    # A read replica polls each member for its status, and ``view`` is the last status
    # that this member returned. ``asked_s`` is when we sent the poll that returned
    # ``view``. ``polled_s`` is when we sent our latest poll, answered or not.
    asked_s: float = 0.0
    polled_s: float = float("-inf")
    unanswered: int = 0
    # This member's status lists the addresses of the other members. This is when we
    # last took those addresses as hints for where to dial.
    hinted_s: float = float("-inf")

    @property
    def may_feed(self) -> bool:
        """True if this member has caught up, and is neither stopping nor removed."""
        view = self.view
        if view is None or not view.caught_up:
            return False
        return not view.stopping and REMOVED not in view.degraded

    @property
    def is_silent(self) -> bool:
        """True if this member has sent nothing for SILENT_POLLS polls."""
        return self.unanswered >= SILENT_POLLS

    @property
    def is_current(self) -> bool:
        """True if this member answers our polls, and has a leader and a fresh state."""
        view = self.view
        if view is None or self.is_silent:
            return False
        return view.leader is not None and view.age_s <= STALE_S

    @property
    def flaws(self) -> tuple[bool, ...]:
        """One flag for each reason not to choose this member as the feeder.

        The most serious reason comes first. So when these tuples are compared, the
        member with the smaller tuple is the better feeder.
        """
        view = self.view
        assert view is not None
        return (
            self.is_silent,
            not self.is_current,
            "disk_low" in view.degraded,
            view.role is Role.LEADER,
        )

    def turn(self, me: str) -> tuple[int, str]:
        """Return a sort key that decides between equally good feeders.

        The member with the smallest key is preferred. The key counts the full groups
        (see GROUP) of read replicas that this member already feeds, and then breaks
        ties by node id. ``me`` is the name of the read replica that is choosing a
        feeder, which is left out of the count.
        """
        readers = self.view.readers if self.view else ()
        others = sum(r.feeder == self.node_id and r.node_id != me for r in readers)
        return others // GROUP, self.node_id


def choose(
    fit: list[Source], present: Source | None, me: str, random: Random
) -> Source | None:
    """Return the best feeder among the eligible members (``fit``).

    If the ``present`` feeder is equally good, it is usually kept (see BALANCE_CHANCE).
    """
    if not fit:
        return None
    best = min(fit, key=lambda one: (one.flaws, one.turn(me)))
    if present is None or present not in fit or best.flaws < present.flaws:
        return best
    return best if random.random() < BALANCE_CHANCE else present
