"""Decides whether an instance belongs to a subset of a route."""

from collections.abc import Callable, Hashable, Iterable

from registry.model import MetadataValue, Registration
from registry.state.catalog.policies.policy import Route, Subset


def subsets_of(route: Route) -> list[Subset]:
    """Return the subsets that may take a call of this route."""
    return [share.subset for share in route.split] or [route.subset or Subset()]


def is_in(registration: Registration, subset: Subset) -> bool:
    if subset.version and registration.version != subset.version:
        return False
    if subset.zone and registration.zone != subset.zone:
        return False
    if subset.tags and any(tag not in registration.tags for tag in subset.tags):
        return False
    metadata = registration.metadata
    return not subset.metadata or all(
        name in metadata and _is_same(metadata[name], value)
        for name, value in subset.metadata.items()
    )


def labels_for(routes: Iterable[Route]) -> Callable[[Registration], Hashable]:
    """Return a function that maps an instance to the labels that the routes test.

    Instances with equal labels match the same subsets, so the matches can be cached by
    labels. A policy may have hundreds of subsets, too many to compare with each
    instance.
    """
    subsets = [subset for route in routes for subset in subsets_of(route)]
    tags = frozenset(tag for subset in subsets for tag in subset.tags)
    pairs = frozenset(pair for subset in subsets for pair in subset.metadata.items())

    def labels_of(r: Registration) -> Hashable:
        # Include the type: in Python 1 equals True, but in a subset they differ.
        named: object = pairs and tuple(
            (p, type(p[1])) for p in r.metadata.items() if p in pairs
        )
        return r.version, r.zone, tags and tags.intersection(r.tags), named

    return labels_of


def _is_same(one: MetadataValue, other: MetadataValue) -> bool:
    """Compare as JSON does: 1 equals 1.0, but not true."""
    return one == other and isinstance(one, bool) == isinstance(other, bool)
