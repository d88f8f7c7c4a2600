"""The order in which one try of a call goes through its destinations. Pure.

A retry goes to an instance that has not been tried. But it does not move on to a canary
or a retired version while an instance of a lower ``Risk`` takes connections. Otherwise
trouble in the old version would send all calls to the canary.
"""

from collections.abc import Callable, Iterable, Iterator

from registry.selection.destinations import Destination, Group, Rank


def groups_to_try(
    found: Iterable[Destination],
    key: str,
    random: Callable[[], float],
    *,
    is_retry: bool,
) -> Iterator[tuple[Destination, Group, bool]]:
    """Yield the groups. With True, an instance that was reached may be tried again."""
    passed: list[tuple[Destination, Group]] = []
    for at in found:
        share = at.split.draw(key, random)
        if (first := at.first_group(share)) is None:
            continue
        if not is_retry:
            yield at, first, False
            yield from ((at, g, False) for g in at.groups(share) if g is not first)
            continue
        if key and at.rank is Rank.READY:  # A key keeps its side of the split.
            yield from ((at, g, False) for g in at.groups(share) if g.share == share)
        for group in sorted(at.groups(share), key=lambda one: one.risk):
            yield from ((to, g, True) for to, g in passed if g.risk < group.risk)
            yield at, group, False
            passed.append((at, group))
