"""The ring for consistent hashing: a routing key has the same owner on each replica.

Multi-probe consistent hashing (Appleton, O'Reilly: "Multi-probe consistent hashing",
2015): a key is hashed to several probes. Each instance id has points on the ring, and
the key belongs to the id whose point follows most closely after any probe. Two things
differ from the paper:

- **Several points for each id.** An id has 12 points, from one BLAKE2b digest, and a
  key has 16 probes, from another digest. The table shows how many keys the busiest id
  gets, relative to the mean (in brackets the worst of ten sets of ids), measured with
  40,000 keys:

  | | 20 ids | 2 ids |
  | --- | --- | --- |
  | 12 points, 16 probes | 1.09 (1.13) | 1.02 (1.06) |
  | the paper's 1 point, 21 probes | 1.14 (1.20) | 1.13 (1.62) |
  | 100 points, 1 probe | 1.18 (1.22) | |

- **Weights divide distances.** A key belongs to the id with the smallest distance /
  weight over all points and probes. That score depends only on the id, its weight and
  the key. So when an id is added or removed or changes its weight, keys move only from
  it or to it. The alternative, more points for a higher weight, would need rounding,
  and scaling the points by relative weight would move unrelated keys.

Rejected: rendezvous hashing, which is exact but takes O(n) for each key; Maglev, where
a change moves some unrelated keys; jump and anchor hashing, which need a common order.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from hashlib import blake2b
from math import inf
from struct import Struct

# The number of points on the ring for each id. With 16 points, the routing keys would
# hardly be spread more evenly, and sorting would take a third longer.
POINTS = 12
# Each routing key is hashed to this many positions on the ring, called *probes*. A
# probe is a 32-bit number, and one BLAKE2b digest is just long enough for all of them.
PROBES = 16
# The minimum weight, relative to the heaviest id. Lower weights are raised to this
# minimum, because larger differences make the search slow. Raising a weight in this way
# is the only case in which one id's weight can affect unrelated routing keys.
LIGHTEST = 1 / 16
# The most ids on one ring. Each point is stored as one float: the whole part is its
# 32-bit position, and the fraction says which id owns it. With this limit, both parts
# fit into the float. Floats sort three times as fast as pairs would.
MAX_IDS = 1 << 20

_SIZE = float(1 << 32)
_points = Struct(f"<{POINTS}I")
_probes = Struct(f"<{PROBES}I")


class Ring:
    """An immutable hash ring. It takes O(n log n) to build, and O(log n) to search.

    Invariant: the owner of a routing key depends on ids and weights, not on their
    order.
    """

    def __init__(self, ids: Sequence[str], weights: Sequence[float]) -> None:
        """Raises ValueError if there are more than ``MAX_IDS`` ids."""
        if len(ids) > MAX_IDS:
            raise ValueError(f"a ring takes {MAX_IDS} ids")
        # The fractional part of a point is used to store which id owns the point: it
        # encodes that id's index among the sorted ids. The fraction also breaks ties
        # between equal distances, in the same way in every ring.
        self._order = sorted(range(len(ids)), key=ids.__getitem__)
        points: list[float] = []
        for number, rank in enumerate(self._order):
            mark = number / MAX_IDS
            points += [point + mark for point in _hashed(ids[rank], _points)]
        points.sort()
        self._is_even = min(weights) == max(weights)
        # Repeat the first points after the end, so that the ring wraps around. With
        # equal weights only the first point is needed, but the weighted search may need
        # all points.
        again = points[:1] if self._is_even else points
        self._points = [*points, *[point + _SIZE for point in again], inf]
        self._heaviest = max(weights)
        least = self._heaviest * LIGHTEST
        self._weights = [max(weights[rank], least) for rank in self._order]

    def owner(self, key: str) -> int:
        """Return the index of the id that a routing key belongs to."""
        # Convert the probes to floats, as comparing floats with integers takes twice as
        # long.
        probes, points = tuple(map(float, _hashed(key, _probes))), self._points
        gaps = [points[bisect_left(points, probe)] - probe for probe in probes]
        nearest = min(gaps)
        # The fractional part of a point encodes its instance's id. A probe is a whole
        # number, so the distance from the probe to the point has the same fractional
        # part.
        number = int(nearest % 1.0 * MAX_IDS)
        if not self._is_even:
            number = self._weighted_owner(
                number, zip(gaps, probes, strict=True), nearest
            )
        return self._order[number]

    def _weighted_owner(
        self, nearest: int, gaps: Iterable[tuple[float, float]], gap: float
    ) -> int:
        """Find the id that owns a routing key when the weights are not all equal.

        That is the id with the smallest distance from a probe, divided by the id's
        weight. The result is its index among the sorted ids.
        """
        points, weights, heaviest = self._points, self._weights, self._heaviest
        owner, best = nearest, int(gap) / weights[nearest]
        # Beyond this distance, even the heaviest id cannot be better.
        reach = best * heaviest + 1.0
        for distance, probe in gaps:
            if distance >= reach:
                continue
            at = bisect_left(points, probe)
            while distance < reach:
                number = int(distance % 1.0 * MAX_IDS)
                score = int(distance) / weights[number]
                if score < best or (score == best and number < owner):
                    owner, best = number, score
                    reach = best * heaviest + 1.0
                at += 1
                distance = points[at] - probe
        return owner


def _hashed(text: str, numbers: Struct) -> tuple[int, ...]:
    """Hash a text to several positions on the ring."""
    # Routing keys from URLs may contain bytes that are not valid Unicode.
    data = text.encode("utf-8", "surrogatepass")
    return numbers.unpack(blake2b(data, digest_size=numbers.size).digest())
