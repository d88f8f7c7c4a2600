"""Finds the instances that the leader compares a suspect with.

Replicas send nothing about an instance whose calls all pass. So an instance without
reports counts as sound, if calls can go there at all. Ejected instances are no peers.
"""

from collections.abc import Callable

from registry.budgets.cache import Cache
from registry.catalog.commands import Key
from registry.catalog.policies.policy import Policy
from registry.catalog.policies.subsets import is_in, subsets_of
from registry.catalog.records import key_of
from registry.catalog.views import Catalog
from registry.model import Registration, Status
from registry.selection.outliers import MAX_PEERS, Peer, peer_of
from registry.selection.sliding_window import SlidingWindow

# Listing a large service after each ejection would take long, so its sample is kept.
SAMPLE_KEPT_S = 1.0
MAX_SAMPLES = 1_000


class PeerFinder:
    """One for each leadership."""

    def __init__(
        self, catalog: Catalog, window_of: Callable[[Key], SlidingWindow | None]
    ) -> None:
        self._catalog = catalog
        self._window_of = window_of
        self._samples: Cache[str, tuple[float, list[Key]]] = Cache(
            MAX_SAMPLES, unit_bytes=0
        )
        self._found: dict[str, list[tuple[Key, str, Peer]]] = {}

    def reset(self) -> None:
        """Read the windows again. Until then, a service's suspects share one look."""
        self._found.clear()

    def of(self, key: Key, now_s: float) -> list[Peer]:
        """Return the peers of an instance."""
        name, suspect = key[0], self._catalog.shown(key)
        policy = self._catalog.policies.in_force(name)
        if name not in self._found:
            self._found[name] = self._find(name, policy, now_s)
        own = suspect.registration.version if suspect else ""
        return [
            peer._replace(is_alike=False) if policy.routes and version != own else peer
            for other, version, peer in self._found[name]
            if other != key
        ]

    def _find(
        self, name: str, policy: Policy, now_s: float
    ) -> list[tuple[Key, str, Peer]]:
        found = []
        for key in self._sample(name, now_s):
            shown = self._catalog.shown(key)
            if not shown or shown.status is not Status.HEALTHY or shown.is_cut_off:
                continue
            one, window = shown.registration, self._window_of(key)
            if window is not None:
                found.append((key, one.version, peer_of(window, now_s)))
            elif _can_get_calls(one, policy):
                found.append((key, one.version, Peer(is_alike=one.weight > 0)))
        return found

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


def _can_get_calls(one: Registration, policy: Policy) -> bool:
    """With a failover, an unused instance stands for those that would take over."""
    if policy.failover or not policy.routes or policy.routes[-1].match:
        return True
    return any(is_in(one, s) for route in policy.routes for s in subsets_of(route))
