"""The load balancing strategies. Each has a module, and an entry in ``POLICIES``."""

from collections.abc import Callable

from registry.selection.balancing.adaptive import Adaptive
from registry.selection.balancing.consistent_hash import ConsistentHash
from registry.selection.balancing.least_connections import LeastConnections
from registry.selection.balancing.p2c import PowerOfTwoChoices
from registry.selection.balancing.policy import BalancingPolicy
from registry.selection.balancing.round_robin import RoundRobin
from registry.selection.balancing.weighted import Weighted

POLICIES: dict[str, Callable[[Callable[[], float]], BalancingPolicy]] = {
    "round_robin": RoundRobin,
    "least_connections": LeastConnections,
    "weighted": Weighted,
    "p2c": PowerOfTwoChoices,
    "consistent_hash": ConsistentHash,
    "adaptive": Adaptive,
}
NAMES = tuple(POLICIES)
