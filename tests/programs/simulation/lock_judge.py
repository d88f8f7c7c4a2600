"""The judge of locks. It knows only what clients have sent and heard, in true time.

K1  No grant is seen before the former holder has sent its release, or a full TTL after
    it has sent its last acknowledged request. After a break or a restore, only the TTL
    counts.
K2  Each fence has one holder. Once a client has seen a fence, no later request is
    answered with a lower one.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import combinations
from math import inf

from registry.coordination.locks.requests import Contender


@dataclass(slots=True)
class Grant:
    """What clients know of one fence."""

    fence: int
    # The first answer that showed it.
    seen_s: float
    # The sending of the last request whose answer showed it.
    asked_s: float = -inf
    # None if only refusals have shown it: its holder never heard of it.
    holder: Contender | None = None
    # Until then the holder may rely on it.
    valid_until_s: float = -inf
    is_broken: bool = False


class LockJudge:
    """Collects the answers of a run, and judges them at its end."""

    def __init__(self) -> None:
        self._grants: defaultdict[str, dict[int, Grant]] = defaultdict(dict)
        self._released_s: dict[Contender | None, float] = {}
        self._shared: list[str] = []

    def newest_fence(self, lock: str) -> int:
        """Return the fence that was seen last; 0 if there is none."""
        return next(reversed(self._grants[lock]), 0)

    def seen(self, lock: str, fence: int, sent_s: float, now_s: float) -> Grant:
        """An answer says that a lock is held with this fence."""
        grant = self._grants[lock].setdefault(fence, Grant(fence, now_s))
        grant.asked_s = max(grant.asked_s, sent_s)
        return grant

    def acknowledged(
        self, holder: Contender, fence: int, ttl_s: float, sent_s: float, now_s: float
    ) -> None:
        """A request to take or renew a lock has succeeded."""
        grant = self.seen(holder.lock, fence, sent_s, now_s)
        if grant.holder not in (None, holder):
            self._shared.append(f"SAME FENCE: {grant.holder} and {holder} got {fence}")
        grant.holder = holder
        grant.valid_until_s = max(grant.valid_until_s, sent_s + ttl_s)

    def releases(self, holder: Contender, now_s: float) -> None:
        """A contender has stopped its work, and sends its release."""
        self._released_s.setdefault(holder, now_s)

    def broken(self, lock: str, fence: int) -> None:
        """An administrator was told that this grant is broken."""
        self._grants[lock][fence].is_broken = True

    def restored(self) -> None:
        """The cluster is replaced. That breaks every grant that was not released."""
        for grants in self._grants.values():
            for grant in grants.values():
                grant.is_broken |= grant.holder not in self._released_s

    def violations(self) -> Iterator[str]:
        """Yield what contradicts K1 or K2."""
        yield from self._shared
        for lock, grants in self._grants.items():
            ordered = [grants[fence] for fence in sorted(grants)]
            for former, later in combinations(ordered, 2):
                if former.asked_s > later.seen_s:
                    yield (
                        f"FENCE GOES BACK: {lock} has {later.fence} at"
                        f" {later.seen_s:.3f}, and {former.fence} after"
                        f" {former.asked_s:.3f}"
                    )
                elif later.seen_s < (free_s := self._free_s(former)):
                    yield (
                        f"EARLY GRANT: {lock} has {later.fence} at {later.seen_s:.3f},"
                        f" but must wait until {free_s:.3f} for {former}"
                    )

    def _free_s(self, grant: Grant) -> float:
        if grant.is_broken:
            return grant.valid_until_s
        return min(grant.valid_until_s, self._released_s.get(grant.holder, inf))
