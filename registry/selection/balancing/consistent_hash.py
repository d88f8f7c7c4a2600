"""Gives a routing key the same instance on every replica. O(log n), and stateless."""

from typing import ClassVar

from registry.selection.balancing.policy import BalancingPolicy, Load, Pool


class ConsistentHash(BalancingPolicy):
    """Picks the instance that owns the routing key on the pool's hash ring."""

    needs_key: ClassVar[bool] = True

    def pick(self, pool: Pool, *, key: str, load: Load) -> int:
        return pool.places[pool.ring.owner(key)]
