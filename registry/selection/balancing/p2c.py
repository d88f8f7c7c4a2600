"""Picks the less loaded of two random instances. O(log n), without state.

Mitzenmacher, "The power of two choices in randomized load balancing", 2001: the load is
nearly as even as when picking the least loaded of all instances. And replicas that know
only their own calls do not all choose the same instance.
"""

from bisect import bisect_right

from registry.selection.balancing.policy import BalancingPolicy, Load, Pool


class PowerOfTwoChoices(BalancingPolicy):
    """Draws two instances by weight, and picks the less loaded one.

    "Less loaded" means a lower (load + 1) / weight. If neither instance has a call in
    flight, which is always the case with untracked picks, the instance that was drawn
    first is picked. That way the picks follow the weights. The formula alone would
    never pick the instance with the lower weight.
    """

    def pick(self, pool: Pool, *, key: str, load: Load) -> int:
        count, sums = len(pool.places), pool.sums
        if count == 1:
            return pool.places[0]
        total, last = sums[-1], count - 1
        first = min(bisect_right(sums, self._random() * total), last)
        # Draw the second instance from the remaining instances.
        before = sums[first - 1] if first else 0.0
        weights = pool.weights
        drawn = self._random() * (total - weights[first])
        if drawn >= before:
            drawn += weights[first]
        second = min(bisect_right(sums, drawn), last)
        # This happens only by a rounding error, if the weights are very different.
        if second == first:
            second = first + 1 if first < last else first - 1
        one, other = load(pool.ids[first]), load(pool.ids[second])
        if not one and not other:
            return pool.places[first]
        is_less = (other + 1) * weights[first] < (one + 1) * weights[second]
        return pool.places[second if is_less else first]
