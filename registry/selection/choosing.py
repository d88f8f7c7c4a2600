"""Chooses one instance from a group, and fallbacks in case the call fails.

The balancing strategy chooses again if the caller has excluded the chosen instance, or
if this replica is skipping that instance. A replica skips an instance whose calls it
has seen fail, while the cluster has not ejected that instance yet. If the call has a
routing key, each further try derives a new routing key from the original one, so that
every replica arrives at the same next instance.
"""

from collections.abc import Callable, Iterator

import msgspec

from registry.model import Instance
from registry.selection.balancing import POLICIES
from registry.selection.balancing.policy import Pool
from registry.selection.destinations import Destination, Group
from registry.selection.pools import PickPool, ServicePools
from registry.state.catalog.commands import Key

# How many times the balancing policy may choose again if it has chosen an excluded or
# skipped instance. After that, the least loaded of the allowed instances is taken.
TRIES = 8
# The policies that need a routing key.
NEED_KEYS = frozenset(n for n, make in POLICIES.items() if make(lambda: 0.0).needs_key)


class Choice(msgspec.Struct, frozen=True, gc=False):
    """A chosen instance, with the destination and pool that it was chosen from."""

    service: ServicePools
    destination: Destination
    share: int
    pool: PickPool | None
    side: PickPool | None
    policy: str
    instance: Instance
    weight: float
    is_panic: bool


class Chooser:
    """Chooses instances from groups.

    ``is_skipped(key)`` returns True for an instance to which calls have just failed, as
    far as this process knows.
    """

    def __init__(
        self, random: Callable[[], float], is_skipped: Callable[[Key], bool]
    ) -> None:
        self._random = random
        self._is_skipped = is_skipped

    def choose(
        self,
        service: ServicePools,
        destination: Destination,
        group: Group,
        policy: str,
        key: str,
        excluded: frozenset[str],
        now_s: float,
    ) -> Choice | None:
        """Choose from one group of a destination; None if no instance is allowed."""
        pool = service.pool(group, now_s)
        sides = (pool,) if pool.near is None else self._sides(service, pool, key)
        for take_skipped in (False,) if service.is_stale else (False, True):
            for side in sides:
                place = self._place(
                    service, side, policy, key, excluded, take_skipped=take_skipped
                )
                if place is not None:
                    used = side.nominal if policy in NEED_KEYS else side.effective
                    return Choice(
                        service,
                        destination,
                        group.share,
                        pool,
                        side,
                        policy,
                        side.instances[place],
                        used.candidates[place].weight,
                        group.is_panic or take_skipped,
                    )
        return None

    def _sides(
        self, service: ServicePools, pool: PickPool, key: str
    ) -> tuple[PickPool, ...]:
        assert pool.near is not None
        assert pool.far is not None
        if service.stays_near(key, pool.group.near_fraction):
            return pool.near, pool.far
        return pool.far, pool.near

    def _place(
        self,
        service: ServicePools,
        side: PickPool,
        policy: str,
        key: str,
        excluded: frozenset[str],
        *,
        take_skipped: bool,
    ) -> int | None:
        balancer, pool = service.balancer(side, policy)
        if excluded and excluded.issuperset(pool.ids):
            # All are excluded. Return early, so that the balancer's rotation does not
            # advance.
            return None
        load = service.load
        if not take_skipped:
            place = balancer.pick(pool, key=key, load=load)
            if not (excluded or service.is_stale or self._is_skipped(side.keys[place])):
                return place  # The usual case.

        def is_allowed(place: int) -> bool:
            return (
                pool.candidates[place].id not in excluded
                and service.is_current(side, place)
                and (take_skipped or not self._is_skipped(side.keys[place]))
            )

        if take_skipped:
            # Do not ask the balancer again, but take the least loaded instance. This
            # method has already run for the same call without ``take_skipped``. That
            # run found no instance, and has already advanced the balancer's rotation.
            start = 0 if balancer.needs_key else self._start(pool)
            return _least_loaded(pool, start, load, is_allowed)
        for number in range(TRIES):
            if is_allowed(place):
                return place
            next_key = f"{key}\0{number}" if balancer.needs_key else key
            place = balancer.pick(pool, key=next_key, load=load)
        start = 0 if balancer.needs_key else self._start(pool)
        return _least_loaded(pool, start, load, is_allowed)

    def alternates(
        self, choice: Choice, key: str, count: int, excluded: frozenset[str]
    ) -> tuple[Instance, ...]:
        """Return up to ``count`` other instances that may take the call.

        If the call stays in the caller's zone, that zone's instances come first.
        Otherwise the instances of the other zones come first. This does not advance the
        balancer's rotation, because the number of alternates must not change the next
        pick.
        """
        taken = {_address_of(choice.instance)}
        found: list[Instance] = []
        for side, place in self._others(choice, key):
            if len(found) >= count:
                break
            instance = side.instances[place]
            address = _address_of(instance)
            if address in taken or side.nominal.candidates[place].id in excluded:
                continue
            if choice.service.is_current(side, place) and not self._is_skipped(
                side.keys[place]
            ):
                taken.add(address)
                found.append(instance)
        return tuple(found)

    def _others(self, choice: Choice, key: str) -> Iterator[tuple[PickPool, int]]:
        side, pool = choice.side, choice.pool
        if side is None or pool is None:
            return
        if choice.policy in NEED_KEYS:
            balancer, candidates = choice.service.balancer(side, choice.policy)
            for number in range(2 * TRIES):
                next_key = f"{key}\0{number}"
                load = choice.service.load
                yield side, balancer.pick(candidates, key=next_key, load=load)
        for each in dict.fromkeys((side, pool)):
            count = len(each.instances)
            start = self._start(each.nominal)
            for offset in range(count):
                yield each, (start + offset) % count

    def _start(self, pool: Pool) -> int:
        return int(self._random() * len(pool.candidates))


def _address_of(instance: Instance) -> tuple[str, int]:
    return instance.registration.host, instance.registration.port


def _least_loaded(
    pool: Pool,
    start: int,
    load: Callable[[str], int],
    is_allowed: Callable[[int], bool],
) -> int | None:
    """Return the index of the allowed candidate with the lowest load / weight."""
    best, least = None, 0.0
    count = len(pool.candidates)
    for offset in range(count):
        place = (start + offset) % count
        candidate = pool.candidates[place]
        if is_allowed(place):
            cost = (load(candidate.id) + 1) / candidate.weight
            if best is None or cost < least:
                best, least = place, cost
    return best
