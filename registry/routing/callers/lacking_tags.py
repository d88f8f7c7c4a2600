"""Finds lookups that come up empty during a failover because of their tags.

These lookups ask for tags that no stand-in has.
"""

from collections import defaultdict
from collections.abc import Iterable
from functools import cache, partial

from registry.state.catalog.views import Catalog, is_listed


class LackingTags:
    """Checks the tags of one batch of lookups, and reads each service only once."""

    def __init__(self, catalog: Catalog) -> None:
        self._holders = cache(partial(_holders, catalog))

    def lacks(self, name: str, tags: Iterable[str], *, ignores_case: bool) -> bool:
        """True if no listed instance has all these tags; see ``has_tags``."""
        holders, wanted = self._holders(name, ignores_case), []
        for tag in tags:
            wanted += [tag] if tag in holders else [p.strip() for p in tag.split(",")]
        return not set.intersection(*[holders.get(tag, set()) for tag in wanted])


def _holders(catalog: Catalog, name: str, ignores_case: bool) -> dict[str, set[int]]:
    """Map each tag of a service to the tag combinations that include it.

    Each distinct combination of tags among the listed instances gets a number.
    """
    every = view.every() if (view := catalog.service(name)) else ()
    kinds = {one.registration.tags for one in every if is_listed(one, is_panic=False)}
    holders = defaultdict(set)
    for number, tags in enumerate(kinds):
        for tag in tags:
            holders[tag.lower() if ignores_case else tag].add(number)
    return holders
