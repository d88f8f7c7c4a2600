"""Balancing policies: one file each, and a row in this table. Pure."""

from collections.abc import Callable

from registry.balancing.adaptive import Adaptive
from registry.balancing.consistent_hash import ConsistentHash
from registry.balancing.least_connections import LeastConnections
from registry.balancing.p2c import PowerOfTwoChoices
from registry.balancing.policy import BalancingPolicy
from registry.balancing.round_robin import RoundRobin
from registry.balancing.weighted import Weighted

POLICIES: dict[str, Callable[[Callable[[], float]], BalancingPolicy]] = {
    "round_robin": RoundRobin,
    "least_connections": LeastConnections,
    "weighted": Weighted,
    "p2c": PowerOfTwoChoices,
    "consistent_hash": ConsistentHash,
    "adaptive": Adaptive,
}
NAMES = tuple(POLICIES)
