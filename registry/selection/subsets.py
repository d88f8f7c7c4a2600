"""Whether an instance is in a subset, or has the wanted tags. Pure."""

from collections.abc import Collection, Iterable

from registry.catalog.policies.policy import Route, Subset
from registry.model import MetadataValue, Registration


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


def has_tags(tags: Collection[str], wanted: Iterable[str]) -> bool:
    """Return True if all wanted tags are there.

    ``a,b`` is a tag of that name, or both a and b: people write lists like that.
    """
    return not wanted or all(
        tag in tags or ("," in tag and all(p.strip() in tags for p in tag.split(",")))
        for tag in wanted
    )


def _is_same(one: MetadataValue, other: MetadataValue) -> bool:
    """Compare as JSON does: 1 equals 1.0, but not true."""
    return one == other and isinstance(one, bool) == isinstance(other, bool)
