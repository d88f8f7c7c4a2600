"""Finds the peers that the leader compares an instance with before ejecting it.

The instance in question is called the suspect. Replicas send nothing about an instance
whose calls all pass. So an instance without reports counts as a healthy peer if it gets
calls, or would get them after ejections. An instance is not a peer while it is ejected,
or so new that its failures may not have been reported yet.
"""

from collections.abc import Callable
from math import inf

from registry.limits.budgets.cache import Cache
from registry.model import Instance, Registration, Status
from registry.ports import Clock
from registry.selection.outliers import MAX_PEERS, Peer, peer_of
from registry.selection.routes import Split, ordinary_split
from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.commands import Key
from registry.state.catalog.policies.policy import Policy, max_ejected
from registry.state.catalog.policies.subsets import is_in, subsets_of
from registry.state.catalog.records import key_of
from registry.state.catalog.views import Catalog

# How long the sample of a large service's instances is cached. Listing the service
# again after each ejection would be slow.
SAMPLE_KEPT_S = 1.0
MAX_SAMPLES = 1_000
# An instance counts as new for this long. A new instance without reports is not used as
# a peer if it appeared after the suspected instance's first failure.
NEW_S = 30.0
# The placeholder peer for when all other instances are new, as in a deployment. It
# counts as slow but not as failing. So it can excuse a slow instance, but does not keep
# a failing instance from being ejected.
_UNTRIED = Peer(bad=(1.0, 1.0))

# A peer's key, its call statistics, its weight in the traffic split, and the time at
# which it appeared (-inf unless it is new).
_Found = tuple[Key, Peer, float, float]


class PeerFinder:
    """Finds the peers of suspected instances. Each leadership has its own finder."""

    def __init__(
        self,
        catalog: Catalog,
        clock: Clock,
        window_of: Callable[[Key], SlidingWindow | None],
    ) -> None:
        self._catalog, self._clock = catalog, clock
        self._window_of = window_of
        self._samples: Cache[str, tuple[float, list[Key]]] = Cache(
            MAX_SAMPLES, unit_bytes=0
        )
        self._found: dict[str, list[_Found]] = {}

    def reset(self) -> None:
        """Clear the cache of peers, so that the next comparison uses current data."""
        self._found.clear()

    def of(self, key: Key, now_s: float) -> list[Peer]:
        """Return the peers of an instance."""
        name, suspect = key[0], self._catalog.shown(key)
        policy = self._catalog.policies.in_force(name)
        if name not in self._found:
            self._found[name] = self._find(name, policy, now_s)
        split, window = ordinary_split(policy.routes), self._window_of(key)
        own = _weight(suspect.registration, split) if suspect else 0.0
        others = [one for one in self._found[name] if one[0] != key]
        peers = [
            peer._replace(load=weight / own) if weight < own else peer
            for _, peer, weight, new_s in others
            if not (window and new_s > window.first_s)
        ]
        return [_UNTRIED] if others and not peers else peers

    def _find(self, name: str, policy: Policy, now_s: float) -> list[_Found]:
        split = ordinary_split(policy.routes)
        sample = [
            (key, shown, _weight(shown.registration, split))
            for key in self._sample(name, now_s)
            if (shown := self._catalog.shown(key)) and shown.status is Status.HEALTHY
        ]
        in_use = sum(weight > 0 for *_, weight in sample)
        uses_reserve = policy.failover or in_use <= max_ejected(
            len(sample), policy.breaker
        )
        found = []
        for key, shown, weight in sample:
            if shown.is_cut_off:
                continue
            if uses_reserve and _can_get_calls(shown.registration, policy):
                weight = weight or inf
            window = self._window_of(key)
            if window is not None and not window.is_empty:
                found.append((key, peer_of(window, now_s), weight, -inf))
            elif weight:
                found.append((key, Peer(), weight, self._new_s(shown, now_s)))
        return found

    def _new_s(self, one: Instance, now_s: float) -> float:
        """Return when an instance appeared, or -inf if it is no longer new.

        A clock skew of seconds only shifts the period in which the instance counts as
        new.
        """
        since_ms = max(one.since_ms, one.breaker.since_ms if one.breaker else 0)
        age_s = (self._clock.wall_ms() - since_ms) / 1_000
        return now_s - age_s if abs(age_s) < NEW_S else -inf

    def _sample(self, name: str, now_s: float) -> list[Key]:
        until_s, keys = self._samples.get(name) or (now_s, [])
        if now_s < until_s:
            return keys
        view = self._catalog.own_service(name)
        listed = view.listed if view else ()
        count = min(len(listed), MAX_PEERS)
        some = (listed[n * len(listed) // count] for n in range(count))
        keys = [key_of(one.registration) for one in some]
        if len(listed) > MAX_PEERS:
            self._samples.put(name, (now_s + SAMPLE_KEPT_S, keys), 1)
        return keys


def _weight(one: Registration, split: Split) -> float:
    shares = zip(split.subsets, split.pcts, strict=True)
    return (one.weight or 1) * sum(pct for subset, pct in shares if is_in(one, subset))


def _can_get_calls(one: Registration, policy: Policy) -> bool:
    """True if the policy can route calls to an instance.

    If the policy has a failover, this is true even of an instance that no route uses.
    In the comparison, that instance represents the failover services, which would take
    over the calls after an ejection.
    """
    if policy.failover or not policy.routes or policy.routes[-1].match:
        return True
    return any(is_in(one, s) for route in policy.routes for s in subsets_of(route))
