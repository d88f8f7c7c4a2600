"""What a caller asks of a pick, and what it gets."""

from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from registry.discovery.reads import EVERY, InstanceFilter
from registry.model import Instance
from registry.routing.picks.leases import PickLease
from registry.state.catalog.policies.policy import Retry

# The most instances in one response, including the instance to call.
MAX_PICKED = 10


@dataclass(frozen=True, slots=True)
class PickRequest:
    """What a caller asks for."""

    name: str
    # The load balancing strategy. If it is empty, the service's policy decides.
    policy: str = ""
    # The routing key, such as a user or session: the same key is routed the same way.
    key: str = ""
    # The caller's zone.
    zone: str = ""
    # Filters on the instances. There is no filter on the status, as the pick itself
    # judges the status.
    filters: InstanceFilter = EVERY
    # Attributes of the call, for the routes of the service's policy.
    attributes: Mapping[str, str] = field(default_factory=dict)
    # The ids or addresses (``host:port``) of the instances that were already tried.
    exclude: frozenset[str] = frozenset()
    # How many instances to return: the instance to call, plus fallbacks in case it
    # fails.
    count: int = 1
    # How long the call counts as in flight without a report. With 0, it is not counted.
    lease_ms: int = 0
    is_explained: bool = False
    # If True, the pick may not use an out-of-date cache of the instances: every
    # instance registered so far must be considered.
    is_fresh: bool = False


@dataclass(frozen=True, slots=True)
class Candidacy:
    """Whether one instance could have been picked."""

    instance: Instance
    # Why the instance could not be picked; empty if it could.
    reason: str
    # The instance's effective weight; 0 if it could not be picked.
    weight: float = 0.0


class Picked(msgspec.Struct, frozen=True, gc=False):
    """The instance to call, and what the caller should know about it."""

    service: str
    # The log index of the service's last change, as far as this pick knew. The index
    # can lag for a moment, because the instances of large services are cached
    # (`pools.py`).
    index: int
    policy: str
    instance: Instance
    effective_weight: float
    retry: Retry
    # True if ejected instances were candidates too, as too few others are left.
    is_panic: bool = False
    # The number of tracked calls in flight to the instance, including this call. None
    # if this pick is not tracked and the balancing policy does not use this number.
    in_flight: int | None = None
    alternates: tuple[Instance, ...] = ()
    lease: PickLease | None = None
    # After a failover, the service that the caller asked for; otherwise empty.
    failover_from: str = ""
    candidacies: tuple[Candidacy, ...] = ()
