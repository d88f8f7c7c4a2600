"""Watchers know what readers see: the same at each index, and in the end."""

from collections.abc import Iterator

from tests.programs.chaos.checkers.calls import by_service, is_answer, place
from tests.programs.chaos.evidence import Call, Ending, Evidence, Told
from tests.programs.chaos.findings import Finding

NAME = "watches"
HEALTHY = "healthy"


def check_watches(evidence: Evidence) -> list[Finding]:
    """Compare what clients were told with lists, and demand that nothing goes back."""
    lists = by_service(evidence, lambda c: is_answer(c, "list"))
    told = evidence.of(Told)
    return [*_unlike(told, lists), *_backward(told), *_ends(told, evidence)]


def _unlike(told: list[Told], lists: dict[str, list[Call]]) -> Iterator[Finding]:
    read = {
        (service, call.index): call
        for service, calls in lists.items()
        for call in calls
    }
    for one in told:
        call = read.get((one.service, one.index))
        if one.index and call is not None and set(call.listed) != set(one.listed):
            apart = sorted(set(call.listed) ^ set(one.listed))
            text = (
                f"{one.service}: at index {one.index} {one.client} was told by "
                f"{one.replica} of another list than was read, they differ in "
                f"{apart} ({place(call)})"
            )
            yield Finding(NAME, one.at_s, text)


def _backward(told: list[Told]) -> Iterator[Finding]:
    highest: dict[tuple[str, str], int] = {}
    for one in told:
        key = (one.client, one.service)
        if 0 < one.index < highest.get(key, 0):
            text = (
                f"{one.service}: {one.client} was told of index {one.index} by "
                f"{one.replica}, after {highest[key]}"
            )
            yield Finding(NAME, one.at_s, text)
        highest[key] = max(highest.get(key, 0), one.index)


def _ends(told: list[Told], evidence: Evidence) -> Iterator[Finding]:
    """Compare the last pictures with what the replicas know in the end."""
    endings = evidence.of(Ending)
    for one in told:
        for ending in endings if one.is_last else ():
            rows = ending.listed.get(one.service, ())
            there = {(i, address) for i, address, status in rows if status == HEALTHY}
            if ending.index and there != set(one.listed):
                apart = sorted(there ^ set(one.listed))
                text = (
                    f"{one.service}: in the end {one.client} does not know what "
                    f"{ending.replica} knows, they differ in {apart}"
                )
                yield Finding(NAME, 0.0, text)
