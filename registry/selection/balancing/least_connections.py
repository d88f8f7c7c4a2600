"""Picks the instance with the fewest calls in flight for its weight."""

from heapq import heapify, heappop, heappush, heapreplace

from registry.selection.balancing.policy import BalancingPolicy, Load, Pool, Random

# Stale heap entries are removed once the heap has this many entries per candidate.
SLACK = 4

# A heap entry for one candidate. It has three values: the candidate's load divided by
# its weight, when it was last picked (as a running count of picks), and its index in
# ``pool.ids``.
Entry = tuple[float, int, int]


class LeastConnections(BalancingPolicy):
    """Picks the least loaded instance, in amortised O(log n).

    Ties go to the least recently picked instance.

    This object is not notified when a load goes up, because a call begins after its
    pick. So the load in a heap entry is either correct or too low, and the top entry is
    verified before it is picked. ``released`` is called when a load goes down.

    Invariant: ``_entries`` has the valid entry of each candidate. The heap has all of
    these and some stale entries, at most ``SLACK`` per candidate in total.
    """

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._pool: Pool | None = None
        self._picks = 0
        self._entries: list[Entry] = []
        self._heap: list[Entry] = []
        self._lowered: set[int] = set()

    def pick(self, pool: Pool, *, key: str, load: Load) -> int:
        if pool is not self._pool:
            self._adopt(pool, load)
        elif self._lowered:
            self._look_again(pool, load)
        heap, ids, weights = self._heap, pool.ids, pool.weights
        while True:
            entry = heap[0]
            least, turn, rank = entry
            if entry is not self._entries[rank]:
                heappop(heap)
                continue
            true = load(ids[rank]) / weights[rank]
            if true <= least:
                break
            self._entries[rank] = entry = (true, turn, rank)
            heapreplace(heap, entry)
        self._picks += 1
        self._entries[rank] = entry = (true, self._picks, rank)
        heapreplace(heap, entry)
        return pool.places[rank]

    def released(self, id: str) -> None:
        rank = None if self._pool is None else self._pool.ranks.get(id)
        if rank is not None:
            self._lowered.add(rank)

    def _look_again(self, pool: Pool, load: Load) -> None:
        for rank in sorted(self._lowered):
            self._entries[rank] = entry = self._entry(pool, load, rank)
            heappush(self._heap, entry)
        self._lowered.clear()
        if len(self._heap) > SLACK * len(self._entries):
            self._clean()

    def _entry(self, pool: Pool, load: Load, rank: int) -> Entry:
        turn = self._entries[rank][1]
        return load(pool.ids[rank]) / pool.weights[rank], turn, rank

    def _clean(self) -> None:
        self._heap = list(self._entries)
        heapify(self._heap)

    def _adopt(self, pool: Pool, load: Load) -> None:
        """Switch to another pool. New candidates queue behind the existing ones."""
        count = len(pool.places)
        if self._pool is None:
            first = self._any_rank(pool)
            turns = [(rank - first) % count - count for rank in range(count)]
        else:
            picked = {
                id: entry[1]
                for id, entry in zip(self._pool.ids, self._entries, strict=True)
            }
            turns = [picked.get(id, self._picks) for id in pool.ids]
        self._entries = [
            (load(id) / weight, turn, rank)
            for rank, (id, weight, turn) in enumerate(
                zip(pool.ids, pool.weights, turns, strict=True)
            )
        ]
        self._lowered.clear()
        self._clean()
        self._pool = pool
