"""Decides which calls are retried, and in which order destinations are tried.

A retry goes to an instance that has not been tried. But it does not move on to a canary
or a retired version while an instance of a lower ``Risk`` accepts connections.
Otherwise trouble in the old version would send all calls to the canary.
"""

from collections.abc import Callable, Iterable, Iterator

from registry.selection.destinations import Destination, Group, Rank
from registry.state.catalog.policies.policy import OptIn, Policy, Retry, asks_for

# How many addresses ``ExpectedRetries`` tracks, and how many retries per address.
MAX_ADDRESSES, MAX_EXPECTED = 10_000, 100
# How many times a request is tried, unless the policy or the caller sets a number.
MAX_ATTEMPTS = 3
SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
IDEMPOTENT_METHODS = (*SAFE_METHODS, "PUT", "DELETE", "TRACE")
# After these outcomes the instance has not begun to process the request, so any method
# may be retried.
NOT_BEGUN = ("connect_error", "rejected")
NO_ANSWER = ("connect_error", "reset")


def retry_rules(policy: Policy) -> Retry | None:
    """Return a policy's retry rules; None if callers use their own rules."""
    return policy.retry if asks_for(policy, OptIn.RETRY) else None


def retried(rules: Retry | None, method: str) -> set[str]:
    """Return the outcomes and statuses after which a request is sent again."""
    if rules is None:
        return set(NO_ANSWER) if method in SAFE_METHODS else {"connect_error"}
    on = set(rules.on)
    if rules.idempotent_only and method not in IDEMPOTENT_METHODS:
        return on.intersection(NOT_BEGUN)
    # In Envoy, both "5xx" and "reset" also cover every connection that fails or breaks.
    # Do the same here.
    return on.union(NO_ANSWER) if on & {"5xx", "reset"} else on


def groups_to_try(
    found: Iterable[Destination],
    key: str,
    random: Callable[[], float],
    *,
    is_retry: bool,
) -> Iterator[tuple[Destination, Group, bool]]:
    """Yield the groups of instances that a call should try, in order.

    Each item is ``(destination, group, may_repeat)``. If ``may_repeat`` is True, the
    call may also go to an instance of the group that one of its earlier tries has
    already reached.
    """
    passed: list[tuple[Destination, Group]] = []
    for at in found:
        share = at.split.draw(key, random)
        if (first := at.first_group(share)) is None:
            continue
        if not is_retry:
            yield at, first, False
            yield from ((at, g, False) for g in at.groups(share) if g is not first)
            continue
        # A call with a routing key first retries within its own share of the split.
        if key and at.rank is Rank.READY:
            yield from ((at, g, False) for g in at.groups(share) if g.share == share)
        for group in sorted(at.groups(share), key=lambda one: one.risk):
            yield from ((to, g, True) for to, g in passed if g.risk < group.risk)
            yield at, group, False
            passed.append((at, group))


class ExpectedRetries:
    """Tells retries apart from first tries, for picks that exclude an address.

    A caller that retries asks the pick to exclude the address that has just failed. But
    some callers exclude an address on every pick, even on a first try. So each bad call
    to an address lets only one later pick that excludes this address count as a retry.

    Threads need no lock: at worst, a race mistakes a first try for a retry, or the
    reverse.
    """

    def __init__(self) -> None:
        self._counts: dict[str, int] = {}

    def add(self, address: str) -> None:
        """Record a bad call to this address, so that one retry is now expected."""
        if len(self._counts) >= MAX_ADDRESSES:
            self._counts.clear()
        self._counts[address] = min(self._counts.get(address, 0) + 1, MAX_EXPECTED)

    def take(self, excluded: Iterable[str]) -> bool:
        """True if a pick that excludes these addresses counts as a retry.

        It does if ``add`` has recorded a bad call to one of them. Each recorded call is
        used up by one pick.
        """
        for address in excluded:
            if count := self._counts.get(address):
                self._counts[address] = count - 1
                return True
        return False
