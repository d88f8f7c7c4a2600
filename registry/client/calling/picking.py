"""Picks an instance from a list, with the same policies as the registry. Pure.

Each combination of policy and zone has a lane of its own, so that one does not change
the turns of another. A lane reads the list only when it has changed.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Protocol

from registry.balancing import NAMES, POLICIES
from registry.balancing.policy import BalancingPolicy, Candidate, Pool
from registry.client.instance import Instance
from registry.names.addresses import canonical_host, host_port

ROUND_ROBIN = "round_robin"
MAX_LANES = 64
# An instance that restarts gets its share of the calls again after this time.
AVOIDED_S = 10.0
MAX_AVOIDED = 1_000

Random = Callable[[], float]
# The tags that an instance must have to take a call.
Tags = tuple[str, ...]


class _Default(str):
    """A default value, which ``is`` can tell from the same value given by a caller."""


# Round robin, unless the service's policy names another algorithm.
BY_POLICY: str = _Default(ROUND_ROBIN)


class Tried(list[str]):
    """The addresses that a call has tried. As ``exclude``, it makes a pick a retry."""

    # Those of them that took no connection.
    unreached: tuple[str, ...] = ()


class Headers(Protocol):
    """The headers of a request, in the class of any library."""

    def items(self) -> Iterable[tuple[Any, Any]]:
        """Return the names and values, as strings or bytes."""


class _Lane:
    """One policy object, and the pool that it picks from."""

    __slots__ = ("balancing", "choice", "listed", "pool", "zone")

    def __init__(self, balancing: BalancingPolicy, zone: str) -> None:
        self.balancing = balancing
        self.zone = zone
        self.listed: Sequence[Instance] = ()
        self.choice: Sequence[Instance] = ()
        self.pool: Pool | None = None

    def adopt(self, instances: Sequence[Instance]) -> Pool:
        """Use a new list."""
        near = [one for one in instances if one.zone == self.zone and one.weight]
        self.choice = near if self.zone and near else instances
        self.listed = instances
        self.pool = Pool(Candidate(key_of(one), one.weight) for one in self.choice)
        return self.pool


class Unreachable:
    """The instances of one service that could not be reached a moment ago.

    A dead instance stays listed until its lease ends, or until enough callers have
    reported it. If it were not avoided, it would get its full share of the calls.

    An instance returns after ``AVOIDED_S``, after a call that reached it, or when the
    list shows a change of it, such as a new registration.
    """

    def __init__(self) -> None:
        # Until when each is avoided, and what the list showed; the oldest comes first.
        self.avoided: dict[str, tuple[float, Instance]] = {}
        # The last argument of ``others``, its result, and until when that is valid.
        self._last: tuple[Sequence[Instance], Sequence[Instance], float] | None = None
        self._present: list[Instance] | None = None

    def add(self, instance: Instance, now_s: float) -> None:
        """Avoid an instance from now on."""
        self._last = self._present = None
        self.avoided.pop(instance.address, None)  # The new time is the latest.
        if len(self.avoided) >= MAX_AVOIDED:
            del self.avoided[next(iter(self.avoided))]
        self.avoided[instance.address] = now_s + AVOIDED_S, instance

    def discard(self, instance: Instance) -> None:
        """Pick an instance again, as a call has reached it."""
        if self.avoided.pop(instance.address, None) is not None:
            self._last = self._present = None

    def others(self, instances: Sequence[Instance], now_s: float) -> Sequence[Instance]:
        """Return the instances that are not avoided; all of them if none is left.

        The result is the same object while nothing changes.
        """
        if self._last and self._last[0] is instances and now_s < self._last[2]:
            return self._last[1]
        self._expire(now_s)
        left = [one for one in instances if not self._is_avoided(one)]
        is_choice = 0 < len(left) < len(instances)
        chosen = tuple(left) if is_choice else instances
        until_s = min((until for until, _ in self.avoided.values()), default=now_s)
        self._last = instances, chosen, until_s
        return chosen

    def present(self, now_s: float) -> list[Instance]:
        """Return the avoided instances; the same object while they stay the same."""
        self._expire(now_s)
        if self._present is None:
            self._present = [instance for _, instance in self.avoided.values()]
        return self._present

    def _expire(self, now_s: float) -> None:
        while self.avoided:
            oldest = next(iter(self.avoided))
            if now_s < self.avoided[oldest][0]:
                break
            del self.avoided[oldest]
            self._present = None

    def _is_avoided(self, instance: Instance) -> bool:
        _, before = self.avoided.get(instance.address, (0.0, None))
        return instance == before


class Picker:
    """Picks for one service, and counts the calls in progress per instance."""

    def __init__(self, random: Random) -> None:
        """``random``: uniform in [0, 1)."""
        self._random = random
        self._lanes: dict[tuple[str, str], _Lane] = {}
        self._loads: dict[str, int] = {}
        self.unreachable = Unreachable()

    def pick(
        self,
        instances: Sequence[Instance],
        policy: str = ROUND_ROBIN,
        key: str = "",
        zone: str = "",
        exclude: Collection[str] = (),
        now_s: float = 0.0,
    ) -> Instance:
        """Return one of the instances, of which there must be at least one.

        ``exclude``: addresses to leave out, unless no other is left. Raises ValueError
        for an unknown policy, or if the policy needs a key.
        """
        if exclude:
            instances = without(instances, exclude) or instances
        if self.unreachable.avoided:
            instances = self.unreachable.others(instances, now_s)
        if exclude:
            lane = _Lane(self._policy(policy), zone)
        else:
            lane = self._lanes.get((policy, zone)) or self._lane(policy, zone)
        if lane.balancing.needs_key:
            check_key(policy, key)
        pool = lane.pool if lane.listed is instances else None
        if pool is None:
            pool = lane.adopt(instances)
        return lane.choice[lane.balancing.pick(pool, key=key, load=self.load)]

    def began(self, instance: Instance) -> None:
        """Record the start of a call."""
        key = key_of(instance)
        self._loads[key] = self._loads.get(key, 0) + 1

    def ended(self, instance: Instance) -> None:
        """Record the end of a call."""
        key = key_of(instance)
        left = self._loads.get(key, 0) - 1
        if left > 0:
            self._loads[key] = left
        else:
            self._loads.pop(key, None)
        for lane in self._lanes.values():
            lane.balancing.released(key)

    def reached(self, instance: Instance) -> None:
        """Record that a call got a connection to the instance."""
        if self.unreachable.avoided:
            self.unreachable.discard(instance)

    def not_reached(self, instance: Instance, now_s: float) -> None:
        """Prefer other instances for a moment, as this one could not be reached."""
        self.unreachable.add(instance, now_s)

    def load(self, key: str) -> int:
        """Return the number of calls in progress to an instance."""
        return self._loads.get(key, 0)

    def _lane(self, policy: str, zone: str) -> _Lane:
        lane = _Lane(self._policy(policy), zone)
        if len(self._lanes) >= MAX_LANES:  # A caller may invent new zones.
            del self._lanes[next(iter(self._lanes))]
        self._lanes[policy, zone] = lane
        return lane

    def _policy(self, name: str) -> BalancingPolicy:
        check_policy(name)
        return POLICIES[name](self._random)


def check_policy(name: str) -> None:
    """Raise ValueError unless a balancing policy has this name."""
    if name not in POLICIES:
        raise ValueError(f"policy must be one of {', '.join(NAMES)}, not {name!r}")


def check_key(policy: str, key: object) -> None:
    """Raise ValueError unless a policy can hash this key."""
    if not (key and isinstance(key, str)):
        raise ValueError(f"{policy} needs a key, a string that is not empty")


def without(instances: Sequence[Instance], exclude: Collection[str]) -> list[Instance]:
    """Return the instances that are not at one of these addresses."""
    excluded = addresses_of(exclude)
    return [one for one in instances if one.address not in excluded]


def addresses_of(exclude: Collection[str]) -> set[str]:
    """Return the addresses in the option ``exclude``."""
    return set(map(_canonical, [exclude] if isinstance(exclude, str) else exclude))


def _canonical(address: str) -> str:
    """Return the text of ``Instance.address`` for any spelling of it."""
    host, _, port = address.rpartition(":")
    if not (host and port.isascii() and port.isdigit() and len(port) < 6):
        return address
    return host_port(canonical_host(host), int(port))


def key_of(instance: Instance) -> str:
    """Return the registry's key for an instance, so that both hash keys alike."""
    return f"{instance.host}:{instance.port}"
