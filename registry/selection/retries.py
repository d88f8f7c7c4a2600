"""The order in which one try of a call goes through its destinations. Pure.

A retry goes to an instance that has not been tried. But it does not move on to a canary
or a retired version while a proven instance takes connections. Otherwise trouble in the
old version would send all calls to the canary.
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
    proven: list[tuple[Destination, Group, bool]] = []
    for at in found:
        share, postponed = at.split.draw(key, random), []
        for group in at.groups(share):
            # A key keeps its side of the split.
            is_own = key and group.share == share and at.rank is Rank.READY
            if is_retry and group.is_unproven and not is_own:
                postponed.append((at, group, False))
                continue
            yield at, group, False
            if not group.is_unproven:
                proven.append((at, group, True))
        if postponed:
            yield from proven + postponed
