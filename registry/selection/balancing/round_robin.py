"""Picks each instance in turn, in the order of the pool. O(1)."""

from registry.selection.balancing.policy import BalancingPolicy, Load, Pool, Random


class RoundRobin(BalancingPolicy):
    """Picks candidates in turn. It ignores weights, but skips a weight of 0.

    Invariant: ``_next`` is a rank of ``_pool``.
    """

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._pool: Pool | None = None
        self._next = 0

    def pick(self, pool: Pool, *, key: str, load: Load) -> int:
        if pool is not self._pool:
            self._next, self._pool = self._resumed(pool), pool
        rank = self._next
        self._next = rank + 1 if rank + 1 < len(pool.places) else 0
        return pool.places[rank]

    def _resumed(self, pool: Pool) -> int:
        """Return the rank at which the rotation continues in a changed pool.

        The rotation continues after the candidate that was picked last. If that
        candidate has been removed, it continues with the old pool's next candidate that
        still exists.
        """
        before = self._pool
        if before is None:
            return self._any_rank(pool)
        ids, ranks = before.ids, pool.ranks
        last = ranks.get(ids[self._next - 1])
        if last is not None:
            return (last + 1) % len(pool.places)
        for id in (*ids[self._next :], *ids[: self._next]):
            if id in ranks:
                return ranks[id]
        return self._any_rank(pool)
