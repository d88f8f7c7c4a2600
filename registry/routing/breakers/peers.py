"""Finds an instance's peers, for the comparison that precedes an ejection.

The instance that may be ejected is the *suspect*, and its *peers* are the service's
other listed instances. The leader takes the callers whose calls to the suspect fail,
and asks whether these callers do better, or would do better, at a peer:

1. **If all these callers also fail at a peer, the peer counts as failing,** however
   well it serves other callers.
2. **Otherwise, the peer is judged by all its reported calls.**
3. **A peer without reports counts as working,** as replicas send the leader nothing
   while all calls pass. A peer without reports is included in the comparison only if it
   gets calls from these callers, or would get them after ejections. The peer must also
   be old enough for any failures to have been reported.

For example, suppose that a zone has only one caller, and that its calls fail. Nothing
shows whether the caller or the zone is broken. By rule 3, the instances in other zones
count as working. So the leader ejects the instances in the caller's zone, and the calls
move to another zone. If they fail there too, those peers count as failing by rule 1.
The ejected instances then do no worse than their peers. So they are listed again even
if their trial calls fail, and stay listed for ``REMEMBERED_S``.
"""

from collections.abc import Callable, Iterator
from math import inf

from registry.limits.budgets.cache import Cache
from registry.model import Instance, Registration, Status
from registry.ports import Clock
from registry.routing.outcomes.counting import fails
from registry.selection.outliers import (
    FAILING_SHARE,
    MAX_PEERS,
    REMEMBERED_S,
    REPORTED_S,
    SOUND_SHARE,
    Peer,
    peer_of,
)
from registry.selection.routes import Split, ordinary_split
from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.commands import Heard, Key
from registry.state.catalog.policies.policy import Policy, Window, max_ejected
from registry.state.catalog.policies.subsets import is_in, subsets_of
from registry.state.catalog.records import key_of
from registry.state.catalog.views import Catalog

# In a large service, only a sample of the instances serve as peers. The sample is
# cached for this long, because listing all instances again after each ejection would be
# slow.
SAMPLE_KEPT_S = 1.0
MAX_SAMPLES = 1_000
# The latest calls are remembered for at most this many (instance, caller) pairs. Each
# pair takes about 1 kB.
MAX_PAIRS = 10_000
_SMALL = Window(buckets=1)
# An instance counts as new for this long after it appeared. If a new instance has no
# reports, that does not show that it works. So it is not used as a peer if it appeared
# after the suspect's first failure.
NEW_S = 30.0
# If all other instances are too new to be peers, for example during a deployment, the
# suspect is compared with this made-up peer. All calls to this peer count as slow, and
# none as failed. So a slow suspect does no worse than the peer and is not ejected, but
# a failing suspect can still be ejected.
_UNTRIED = Peer(bad=(1.0, 1.0))

# An instance, its weight in the traffic split, and its calls if any were reported.
_Found = tuple[Instance, float, Peer | None]


class PeerFinder:
    """Finds the peers of suspected instances.

    A replica creates a new finder each time it becomes the leader.
    """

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
        self._found: dict[str, dict[Key, _Found]] = {}
        # The latest calls of each caller to each instance. The cache key is (instance,
        # the registration's generation, the breaker's epoch, caller). The generation
        # changes when the instance registers anew, and the epoch changes with each
        # transition of the breaker. After either change, replicas stop sending the
        # instance's successes to the leader, so no success would outweigh the earlier
        # failures. With a new cache key, those failures no longer count.
        self._latest: Cache[tuple[Key, int, int, str], SlidingWindow] = Cache(
            MAX_PAIRS, unit_bytes=0
        )

    def hear(self, heard: Heard, now_s: float) -> None:
        """Record one caller's reported calls to an instance."""
        one = self._catalog.shown(heard.key)
        pair = (
            heard.key,
            one.registration.generation if one else 0,
            heard.epoch,
            heard.reporter,
        )
        latest = self._latest.get(pair)
        if latest and now_s < latest.last_s + REPORTED_S:
            latest.add("", heard.counts, now_s)
        elif latest or fails(heard.counts):
            # After a pause in the reports, start a new window. Some callers report no
            # successes, so their rare failures would otherwise add up to a streak.
            self._latest.put(pair, latest := SlidingWindow(_SMALL), 1)
            latest.add("", heard.counts, now_s)

    def reset(self) -> None:
        """Clear the cache of peers, so that the next comparison uses current data."""
        self._found.clear()

    def of(self, key: Key, now_s: float) -> list[Peer]:
        """Return the peers of an instance."""
        suspect, window = self._catalog.shown(key), self._window_of(key)
        if suspect is None or window is None:
            return []
        policy = self._catalog.policies.in_force(key[0])
        if key[0] not in self._found:
            self._found[key[0]] = dict(self._find(key[0], policy, now_s))
        found, callers = self._found[key[0]], window.reporters_with(SOUND_SHARE)
        own = _weight(suspect.registration, ordinary_split(policy.routes)) or 1
        # For each instance, estimate its load relative to the suspected instance's
        # load. If the failed calls all come from one caller, assume that this caller
        # calls only instances in its own zone.
        loads = {
            other: min(1.0, weight / own)
            for other, (one, weight, _) in found.items()
            if weight
            if len(callers) > 1 or one.registration.zone == suspect.registration.zone
        }
        can_move = len(loads) <= max_ejected(len(found), policy.breaker)
        new_ms = self._clock.wall_ms() - 1_000 * min(NEW_S, now_s - window.first_s)
        peers, without_peers = [], []
        for other, (one, _, peer) in found.items():
            is_spare = can_move and _can_get_calls(one.registration, policy)
            load = loads.get(other, float(is_spare))
            if other == key or one.is_ejected or not (peer or load):
                continue
            # Use the instance as a peer if it has reports, or if it is not new. It is
            # new if it started after ``new_ms``. But a start time far in the future
            # must come from a clock that is ahead, so such an instance does not count
            # as new.
            if peer or not new_ms < one.since_ms < new_ms + 2_000 * NEW_S:
                in_all = (peer or Peer())._replace(load=load)
                peers.append(self._as_seen_by(callers, one, in_all, now_s))
            else:
                without_peers = [_UNTRIED]
        return peers or without_peers

    def _as_seen_by(
        self, callers: list[str], one: Instance, peer: Peer, now_s: float
    ) -> Peer:
        """Return the peer, marked as failing if all ``callers`` fail at it too.

        Otherwise return the peer unchanged. This is rule 1 of the module's docstring.
        The rule applies even while the peer gets no calls.
        """
        place = key_of(one.registration), one.registration.generation, one.epoch
        each = [
            latest
            for caller in callers
            if (latest := self._latest.get((*place, caller)))
            if latest.bad_lately >= FAILING_SHARE
            and now_s < latest.last_s + REMEMBERED_S
        ]
        if not 0 < len(each) == len(callers):
            return peer
        has_failed = all(latest.failed_lately >= FAILING_SHARE for latest in each)
        return peer._replace(
            failed=(1.0, 1.0) if has_failed else peer.failed,
            bad=(1.0, 1.0),
            is_unreachable=peer.is_unreachable
            or all(latest.consecutive_connect for latest in each),
            last_s=inf,
        )

    def _find(
        self, name: str, policy: Policy, now_s: float
    ) -> Iterator[tuple[Key, _Found]]:
        split = ordinary_split(policy.routes)
        for key in self._sample(name, now_s):
            if (one := self._catalog.shown(key)) and one.status is Status.HEALTHY:
                calls = self._window_of(key)
                peer = peer_of(calls, now_s) if calls and not calls.is_empty else None
                yield key, (one, _weight(one.registration, split), peer)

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

    If the policy names failover services, the result is True even for an instance that
    no route uses. The reason is that the failover services would take over the calls
    after an ejection. When the suspect is compared with its peers, the unused instance
    takes the place of those services.
    """
    if policy.failover or not policy.routes or policy.routes[-1].match:
        return True
    return any(is_in(one, s) for route in policy.routes for s in subsets_of(route))
