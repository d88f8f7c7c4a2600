"""Which instances a pick may choose from, step by step. Pure.

    status -> subset of the route -> filters of the request -> breaker -> weight -> zone

If none is left, the service is in panic: instances that are cut off are used, too. Each
step has a name, which the answers show as the reason why an instance was left out.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import NamedTuple

from registry.catalog.policies.policy import Route, Subset
from registry.model import BreakerState, Instance, MetadataValue, Registration, Status

# The reasons, besides a status and the state of a breaker.
EXCLUDED, SUBSET, FILTER, WEIGHT = "excluded", "subset", "filter", "weight"
SKIPPED, ZONE = "skipped", "zone"

Matches = Callable[[Instance], bool]


class Sifted(NamedTuple):
    """The instances that are left."""

    instances: tuple[Instance, ...]
    # Whether instances that are cut off are among them.
    is_panic: bool = False
    # Whether there are no others.
    is_last_resort: bool = False


def is_routed(registration: Registration, routes: Sequence[Route]) -> bool:
    """Tell whether the routes let any call reach this registration."""
    for route in routes:
        if any(is_in(registration, subset) for subset in subsets_of(route)):
            return True
        if not route.match:  # It takes all remaining calls.
            return False
    return True


def subsets_of(route: Route) -> list[Subset]:
    """Return the subsets that may take a call of this route."""
    return [share.subset for share in route.split] or [route.subset or Subset()]


def is_in(registration: Registration, subset: Subset) -> bool:
    if subset.version and registration.version != subset.version:
        return False
    if subset.zone and registration.zone != subset.zone:
        return False
    if any(tag not in registration.tags for tag in subset.tags):
        return False
    metadata = registration.metadata
    return all(
        name in metadata and _is_same(metadata[name], value)
        for name, value in subset.metadata.items()
    )


def has_tags(tags: Collection[str], wanted: Iterable[str]) -> bool:
    """Return True if all wanted tags are there.

    ``a,b`` is a tag of that name, or both a and b: people write lists like that.
    """
    return all(
        tag in tags or ("," in tag and all(p.strip() in tags for p in tag.split(",")))
        for tag in wanted
    )


def _is_same(one: MetadataValue, other: MetadataValue) -> bool:
    """Compare as JSON does: 1 equals 1.0, but not true."""
    return one == other and isinstance(one, bool) == isinstance(other, bool)


def reason_of(
    instance: Instance, subset: Subset | None, matches: Matches | None
) -> str:
    """Return why an instance is left out; empty if it is not."""
    if instance.status is not Status.HEALTHY:
        return instance.status.value
    registration = instance.registration
    if subset is not None and not is_in(registration, subset):
        return SUBSET
    if matches is not None and not matches(instance):
        return FILTER
    if instance.is_cut_off:
        assert instance.breaker is not None
        return instance.breaker.state.value
    return "" if registration.weight else WEIGHT


_CUT_OFF = frozenset((BreakerState.OPEN.value, BreakerState.HALF_OPEN.value))
_HEALTHY = _CUT_OFF | {"", WEIGHT}


def sift(
    instances: Iterable[Instance],
    subset: Subset | None,
    matches: Matches | None,
    *,
    panic_pct: int = 0,
) -> Sifted:
    """Return the instances that may be picked.

    Instances of weight 0 are in reserve, for when no others are left. If at most
    ``panic_pct`` of the healthy instances are left, or none, those that breakers have
    cut off are included; but never one that an operator forced open.
    """
    takes_all = subset is None and matches is None
    healthy: list[tuple[str, Instance]] = []
    for instance in instances:
        if (
            takes_all
            and instance.status is Status.HEALTHY
            and instance.breaker is None
            and instance.registration.weight
        ):
            healthy.append(("", instance))  # The usual case.
            continue
        reason = reason_of(instance, subset, matches)
        if reason in _HEALTHY:
            healthy.append((reason, instance))
    wanted = ""
    left = tuple([i for reason, i in healthy if not reason])
    if not left:
        wanted = WEIGHT
        left = tuple([i for reason, i in healthy if reason == WEIGHT])
    cut_off = sum(reason in _CUT_OFF for reason, _ in healthy)
    share_left = 100 * len(left)
    if cut_off and share_left <= (len(left) + cut_off) * panic_pct:
        all_of_them = [i for reason, i in healthy if reason in {wanted, *_CUT_OFF}]
        return Sifted(tuple(all_of_them), True, not left)
    return Sifted(left, False, not left)


def local_share(left: int, total: int, spill_factor: float) -> float:
    """Return the share of its own calls that a zone keeps, in [0, 1].

    ``left`` of its ``total`` instances can be picked. This is Envoy's overprovisioning
    factor: at 1.4, a zone keeps all calls while 72 % of its instances are left.
    """
    return min(1.0, spill_factor * left / total) if total else 0.0


def warmth(since_s: float, now_s: float, window_s: float, least: float) -> float:
    """Return the share of its weight that a starting instance has, in (0, 1].

    It grows linearly from ``least``, as Envoy's slow start does with aggression 1.
    """
    if now_s - since_s >= window_s:
        return 1.0
    return max(least, _LEAST_WARMTH, (now_s - since_s) / window_s)


# A weight is never 0.
_LEAST_WARMTH = 0.001
