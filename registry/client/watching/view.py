"""A list of a service's instances in memory, which the registry keeps up to date."""

import asyncio
import logging
import math
import random
import threading
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple, Self

from msgspec.structs import replace

from registry.client.asking.queries import Words, tags_of
from registry.client.errors import NoInstance
from registry.client.instance import Instance
from registry.client.listing import Entry, Routing
from registry.client.picking.call_state import CallState
from registry.client.picking.picks import BY_POLICY, Headers, Tags, Tried
from registry.client.picking.retry_budget import RetryBudget
from registry.client.picking.router import Router, attributes_of
from registry.model import Status
from registry.selection.defaults import USUAL, Defaults
from registry.selection.destinations import (
    CallKind,
    Destination,
    Rank,
    TagFilter,
    destinations,
    stays_local,
)
from registry.selection.retries import groups_to_try, retry_rules
from registry.selection.subsets import has_tags
from registry.state.catalog.policies.policy import DEFAULT, Policy, Retry
from registry.support.names.leader_tag import LEADER
from registry.support.names.remote_names import is_remote

# The lists count as up to date for this long after the stream last sent something. A
# replica sends a keepalive every 15 s.
SIGN_S = 20.0
# An outage is logged only if it lasts longer than this, so that the restart of a
# replica is not logged.
LOG_AFTER_S = 3.0
# When an instance loses a tag, such as ``leader``, calls that need the tag wait up to
# this long for another instance to get the tag. That is enough time for a handover
# under `registry run`, where the old leader drains for a second before its program
# ends.
HAND_OVER_S = 3.0

_Update = tuple[tuple[Instance, ...], Routing | None, Sequence[Entry], Defaults]

_log = logging.getLogger("registry.client")


@dataclass(frozen=True, slots=True)
class Change:
    """The difference between two lists of a service."""

    # All instances in the new list.
    instances: tuple[Instance, ...]
    added: tuple[Instance, ...]
    removed: tuple[Instance, ...]
    # The new values of the instances that have kept their address, but changed in other
    # fields.
    changed: tuple[Instance, ...]


def change(before: tuple[Instance, ...], after: tuple[Instance, ...]) -> Change:
    """Compare two lists."""
    old = {(one.host, one.port): one for one in before}
    new = {(one.host, one.port): one for one in after}
    return Change(
        instances=after,
        added=tuple([one for address, one in new.items() if address not in old]),
        removed=tuple([one for address, one in old.items() if address not in new]),
        changed=tuple([i for a, i in new.items() if a in old and old[a] != i]),
    )


def _tags_in(entries: Sequence[Entry]) -> set[Tags]:
    """Return the tags of each healthy instance, skipping instances without tags."""
    return {
        one.tags
        for entry in entries
        for one in (entry.instance, *entry.others)
        if one.tags and one.status == Status.HEALTHY
    }


def _finder(known: set[Tags]) -> Callable[[Tags], bool]:
    """Return a function that tells whether an instance has the wanted tags.

    ``known`` holds the tags of each instance. The function returns True only if one and
    the same instance has all the wanted tags.
    """
    return lru_cache(16)(lambda wanted: any(has_tags(own, wanted) for own in known))


class _Plan(NamedTuple):
    """A cached plan of where one kind of call may be sent.

    A destination is a set of instances, either of this service or of a failover
    service. ``destinations`` has them in the order in which they are tried, and
    ``by_name`` groups them by service. The plan was computed from ``inputs``, and is
    valid until those values change.
    """

    inputs: object
    destinations: list[Destination]
    by_name: dict[str, tuple[View, tuple[Destination, ...]]]


class Freshness:
    """Tracks whether the registry is sending changes, and how old the lists may be."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._heard_s = clock()
        self._is_live = False
        # When the present outage began; None while there is none.
        self._lost_s: float | None = None
        # Whether the current outage has been logged, and whether it was logged as a
        # refusal of the token.
        self._is_logged = self._is_refusal_logged = False
        # The reason that a replica gave for refusing the token. It is cleared when
        # changes arrive again.
        self.refusal = ""
        # How stale the data may be at the replica that sends the stream. The value is
        # above 0 if that replica has lost contact with the leader.
        self.replica_age_s = 0.0

    def heard(self, *, is_live: bool = True, ago_s: float = 0.0) -> None:
        """Record that the stream, or polling, has confirmed the lists.

        If ``is_live`` is True, the next change will arrive as soon as it happens.
        Otherwise the lists were up to date ``ago_s`` seconds ago.
        """
        self._heard_s, self._is_live = self._clock() - ago_s, is_live
        self._lost_s, self.refusal = None, ""
        if self._is_logged:
            self._is_logged = self._is_refusal_logged = False
            _log.warning("The registry pushes changes again")

    def connecting(self) -> None:
        """Record that the client is opening a new event stream.

        Changes cannot arrive meanwhile, so the lists count as growing older until
        ``heard`` is called.
        """
        self._heard_s, self._is_live = self._clock() - self._silent_s(), False

    def lost(self) -> None:
        """Record that no replica is sending changes to this client.

        This is called after each failed attempt to get changes.
        """
        self._is_live, now_s = False, self._clock()
        if self._lost_s is None:
            self._lost_s = now_s
        is_logged = self._is_refusal_logged if self.refusal else self._is_logged
        if now_s - self._lost_s >= LOG_AFTER_S and not is_logged:
            self._is_logged, self._is_refusal_logged = True, bool(self.refusal)
            accepts = f"accepts the token: {self.refusal}"
            _log.warning(
                "No replica pushes changes: the lists of services may be %.0f s old,"
                " and are not updated until a replica %s",
                self.age_s,
                accepts if self.refusal else "is reachable again",
            )

    @property
    def age_s(self) -> float:
        """How old the lists may be, in seconds, including the replica's own lag."""
        return self._silent_s() + self.replica_age_s

    def _silent_s(self) -> float:
        silent_s = self._clock() - self._heard_s
        return 0.0 if self._is_live and silent_s < SIGN_S else silent_s


class View:
    """The listed instances of one service, which the registry keeps up to date.

    ``instances``, ``age_s`` and ``pick`` do not block, and may be used from any thread.
    If no replica can be reached, the last list stays, and ``age_s`` says how old it is.

    ``async for change in view`` begins with the current list. If the loop's body is
    slower than the changes, it gets the newest list, and skips the lists in between.
    """

    def __init__(
        self, name: str, freshness: Freshness, close: Callable[[View], None]
    ) -> None:
        self.name = name
        self.instances: tuple[Instance, ...] = ()
        self._freshness = freshness
        self._close = close
        self.is_closed = False
        self._changed = asyncio.Event()
        self._router = Router(name, random.random)
        self._last_plan: _Plan | None = None
        # The lock must be reentrant. The garbage collector may end an abandoned call at
        # any moment, even while this thread holds the lock, and ending a call takes the
        # lock, too.
        self._lock = threading.RLock()
        # The tags of each healthy instance.
        self._tags: set[Tags] = set()
        self._has = _finder(self._tags)
        # The end of the current handover. A handover is the short time in which a tag,
        # such as ``leader``, may be moving from one instance to another. During a
        # handover, a call that needs a missing tag waits for an instance to get that
        # tag. A new view starts with a handover period, as it may be created in the
        # middle of one.
        self._hand_over_ends_s = time.monotonic() + HAND_OVER_S
        # The condition wakes the threads that wait for a tag, and the event wakes the
        # asyncio tasks that wait for a tag.
        self._retagged = threading.Condition(self._lock)
        self._retagged_event = asyncio.Event()
        # The remaining attributes are for other modules of the library.
        self.policy: Policy | None = None
        # The policy's retry settings, for two purposes. ``retry`` has them if the
        # policy's retry budget applies, and is None otherwise. ``retry_rules`` has them
        # if the policy also decides which calls are retried, and is None if callers use
        # their own rules.
        self.retry: Retry | None = None
        self.retry_rules: Retry | None = None
        self.breaker = DEFAULT.breaker
        # How long each try may wait for the response headers.
        self.timeout_s: float | None = None
        self.retry_budget = RetryBudget()
        self.has_several_versions = False
        # The healthy instances that wait for trial calls, and the time when the number
        # of these instances last changed.
        self.half_open: tuple[Instance, ...] = ()
        self.half_open_s = 0.0
        # When the view was made, and when the last call to the service began.
        self.opened_s, self.called_s = time.monotonic(), -math.inf
        # The time until which the list counts as fresh. After that, the list must be
        # read again before it is used. This matters only where the event loop's thread
        # may be paused, as under uWSGI, because a paused thread receives no changes.
        self.fresh_until_s = 0.0
        # ``_latest`` holds the arguments of the latest call of ``update``. ``failover``
        # holds the names of the failover services in that call's policy.
        self._latest: _Update = (), None, (), USUAL
        self.failover: tuple[str, ...] = ()
        # True while we keep using the previous policy, because the instance lists of
        # the new policy's failover services have not loaded yet.
        self.holds_policy = False
        # The views of the policy's failover services; ``Failovers`` keeps them.
        self.standbys: tuple[View, ...] = ()
        # Set to True when a pick finds no instance, or has to use a last resort such as
        # an ejected instance. This tells ``Failovers`` that calls need the failover
        # services, so it tries again to read those that it could not read before.
        self.has_run_out = False
        # Called when the names of the failover services change, and when the view
        # closes.
        self.on_failover: Callable[[], None] = lambda: None
        # The entries for all of the service's addresses, including unlisted instances.
        # ``on_update`` is called after each change of the entries, and when the view
        # closes.
        self.entries: Sequence[Entry] = ()
        self.on_update: Callable[[], None] = lambda: None
        # Called if a pick fails although the service lists stand-ins (instances of
        # another datacenter). The arguments are the pick's service, tags and zone.
        self.on_miss: Callable[[str, Tags, str], None] = lambda *_: None
        # Called from any thread when a call has failed. The argument is the service's
        # name.
        self.on_failure: Callable[[str], None] = lambda _: None
        # If the list was loaded from disk: the Unix time at which a replica last
        # confirmed that list. For any other list, this is None.
        self.saved_s: float | None = None

    def __repr__(self) -> str:
        listed = ", ".join(one.address for one in self.instances[:3])
        more = ", ..." * (len(self.instances) > 3)
        return f"<{self.name}: {len(self.instances)} instances ({listed}{more})>"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop following the service, and end any ``async for`` loop over this view."""
        if not self.is_closed:
            self.is_closed = True
            self._close(self)
            self._changed.set()
            self.on_failover()
            self.on_update()

    @property
    def age_s(self) -> float:
        """How old the list may be, in seconds; 0 while the registry pushes changes."""
        saved_s = self.saved_s
        if saved_s is None:
            return self._freshness.age_s
        return max(0.0, time.time() - saved_s)

    def pick(
        self,
        policy: str = BY_POLICY,
        *,
        key: str = "",
        zone: str = "",
        exclude: Collection[str] = (),
        headers: Headers | None = None,
        attributes: Mapping[str, object] | None = None,
        tag: Words = (),
    ) -> Instance:
        """Return the instance for the next call, by the policy of the service.

        - ``policy``: ``round_robin``, ``weighted``, ``least_connections``, ``p2c``,
          ``adaptive`` or ``consistent_hash``, instead of the service's own.
        - ``key``: the routing key. The same key gets the same side of a split, and the
          same instance with ``consistent_hash``.
        - ``zone``: the caller's zone. By default, instances in other zones are picked
          only if this zone has none.
        - ``headers``, ``attributes``: the call's headers and attributes, which the
          policy's routes match.
        - ``exclude``: addresses to leave out, for example after a failed try.
        - ``tag``: pick only an instance with this tag, or with all of these tags.

        Raises NoInstance, and ValueError for an unknown policy.
        """
        tags = () if tag == () else tags_of(tag)
        return self.choose(policy, key, zone, exclude, headers, attributes, tags)[1]

    def choose(
        self,
        policy: str,
        key: str,
        zone: str,
        exclude: Collection[str],
        headers: Headers | None,
        attributes: Mapping[str, object] | None,
        tags: Tags = (),
        wait_s: float = 0.0,
    ) -> tuple[View, Instance]:
        """Like ``pick``, but also return the view that has the instance.

        The ``tags`` may be moving from one instance to another, as when a leader
        changes. If no instance has them during such a move, this method blocks the
        thread for at most ``wait_s``.
        """
        with self._lock:
            if tags and (wait_s := min(wait_s, self._hand_over_left_s())) > 0:
                self._retagged.wait_for(lambda: self._has(tags), wait_s)
            pick = self._router.pick
            if found := pick(policy, key, zone, exclude, headers, attributes, tags):
                return self, found
        plan = self._plan_for(zone, headers, attributes, tags)
        is_retry = isinstance(exclude, Tried) and bool(exclude)
        unreached = exclude.unreached if isinstance(exclude, Tried) else ()
        # Relax the constraints step by step. If no other instance is left, pick one
        # that was recently unreachable, and as a last resort one that the caller
        # excluded.
        for left_out in (*filter(None, (exclude, unreached)), ()):
            for avoids in (True, False):
                for at, group, repeats in groups_to_try(
                    plan.destinations, str(key or ""), random.random, is_retry=is_retry
                ):
                    view, _ = plan.by_name[at.name]
                    self.has_run_out |= at.rank is not Rank.READY
                    with view._lock:
                        found = view._router.pick_from(
                            at,
                            group,
                            policy,
                            key,
                            unreached if repeats else left_out,
                            avoids_unreachable=avoids,
                            is_repeated=bool(exclude),
                        )
                    if found is not None:
                        return view, found
                self.has_run_out = True
        has_stand_ins = any(one.datacenter for one in self.instances[:1])
        if (tags or zone) and has_stand_ins and not is_remote(self.name):
            self.on_miss(self.name, tags, zone)
        raise NoInstance(self._why_none(plan.destinations[0], zone), code="no_instance")

    def _plan_for(
        self,
        zone: str,
        headers: Headers | None,
        attributes: Mapping[str, object] | None,
        tags: Tags,
    ) -> _Plan:
        # Read the policy and the views of its failover services in one locked block, so
        # that they are consistent with each other.
        with self._lock:
            callees, wanted = [self._router.callee()], self._router.headers
            standbys, routing = self.standbys, self._latest[1]
        # Hold only one view's lock at a time. Two services may be each other's
        # failover, so nested locks could deadlock.
        for standby in standbys:
            with standby._lock:
                callees.append(standby._router.callee())
                wanted = wanted | standby._router.headers
        known = attributes_of(wanted, headers, attributes)
        inputs, plan = (callees, tags, zone, known), self._last_plan
        if plan is None or plan.inputs != inputs:
            call = CallKind(TagFilter(tags), zone, known)
            find = {callee.name: callee for callee in callees}.get
            vacated = routing.vacated if routing else ()
            found = list(destinations(callees[0], call, find, vacated))
            by_name = {
                view.name: (view, tuple([at for at in found if at.name == view.name]))
                for view in (self, *standbys)
            }
            plan = self._last_plan = _Plan(inputs, found, by_name)
        return plan

    async def await_hand_over(self, tags: Tags, wait_s: float) -> None:
        """Wait until an instance has these tags, for at most ``wait_s``.

        This waits only during a handover, when the tags may be moving from one instance
        to another. It is the asyncio version of the wait in ``choose``, which blocks
        its thread.
        """
        wait_s = min(wait_s, self._hand_over_left_s())
        if wait_s > 0 and not self._has(tags):
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    while not self._has(tags):
                        await self._retagged_event.wait()

    def _hand_over_left_s(self) -> float:
        return self._hand_over_ends_s - time.monotonic()

    def suitable_for_trial(
        self,
        policy: str,
        key: str,
        zone: str,
        headers: Headers | None,
        attributes: Mapping[str, object] | None,
        tags: Tags = (),
    ) -> Callable[[Instance], bool]:
        """Return a function that tells where this call may be a trial call.

        The function takes an ejected instance that waits for a trial call (a half-open
        instance). It returns True if the call with these options may go to that
        instance.
        """
        with self._lock:
            router = self._router
            router.callee()
            known = attributes_of(router.headers, headers, attributes)
            return router.suitable_for_trial(
                policy, key, CallKind(TagFilter(tags), zone, known)
            )

    def count_left(
        self,
        *,
        zone: str = "",
        exclude: Collection[str] = (),
        headers: Headers | None = None,
        attributes: Mapping[str, object] | None = None,
        tags: Tags = (),
    ) -> int:
        """Return how many instances could take a call with these options.

        The number includes the instances of failover services.
        """
        if self._router.is_plain and not (tags or exclude):
            return len(self.instances)
        count, plan = 0, self._plan_for(zone, headers, attributes, tags)
        for view, found in plan.by_name.values():
            with view._lock:
                count += view._router.count(found, exclude)
        return count

    def _why_none(self, first: Destination, zone: str) -> str:
        tags = first.filters.tags
        text, policy = f"{self.name} has no healthy instance", self.policy or DEFAULT
        if tags:
            text += f" with the tag{'s' * (len(tags) > 1)} {', '.join(map(repr, tags))}"
        if self._has(tags) if tags else self.instances:
            call = f"this call from the zone {zone}" if zone else "this call"
            text += f" that its policy allows for {call}"
        elif LEADER in tags and self.saved_s is not None:
            text += "; the registry is down, and a list from disk names no leader"
        elif alike := self._in_other_case(tags):
            text += f"; it has {alike!r}, and in a URL capitals must be percent-encoded"
        known = {view.name for view in self.standbys}
        for name in policy.failover:
            why = "has none either" if name in known else "cannot be read; see the log"
            if is_remote(name) and stays_local(first):
                why = "is in another datacenter, which has a leader of its own"
            text += f"; its failover {name} {why}"
        return text

    def _in_other_case(self, tags: Tags) -> str:
        """Find a tag that the caller wants, but has written in lower case.

        For example, return "Blue" if an instance has that tag and ``tags`` has "blue".
        Return "" if there is no such tag.
        """
        own = (tag for some in self._tags for tag in some)
        return next((t for t in own if t not in tags and t.lower() in tags), "")

    @property
    def is_busy(self) -> bool:
        """True while a call is in progress at this service or a failover service."""
        return any(view._router.loads for view in (self, *self.standbys))

    def began(self, instance: Instance, call: CallState | None = None) -> None:
        """Record the start of a call, as some policies count calls in progress."""
        with self._lock:
            self._router.began(instance, call)

    def hangs(self, call: CallState, limit_s: float = 0.0) -> bool:
        """True if a running call has waited too long; see ``Avoidance.is_overdue``."""
        with self._lock:
            return self._router.is_overdue(call, limit_s)

    def count_avoided(self) -> int:
        """Count the instances that this caller avoids: ejected or unreachable ones."""
        with self._lock:
            return self._router.count_avoided()

    def ended(
        self,
        instance: Instance,
        call: CallState | None = None,
        *,
        is_reached: bool | None = None,
    ) -> None:
        """Record the end of a call.

        ``is_reached`` says whether the call got a connection; it is None if that is
        unknown. If it is False, the next calls prefer other instances for some seconds.
        """
        with self._lock:
            self._router.ended(instance, call, is_reached=is_reached)

    def update(
        self,
        instances: tuple[Instance, ...],
        routing: Routing | None = None,
        entries: Sequence[Entry] | None = None,
        defaults: Defaults = USUAL,
    ) -> None:
        """Replace the list of instances with a newer one.

        ``routing`` is None if the service has no policy. ``instances`` has the listed
        instances. ``entries`` has the unlisted instances, too, because a pick by tag
        can select them.
        """
        if entries is None:
            entries = (routing or Routing.of(instances)).entries
        self._latest, before = (instances, routing, entries, defaults), self.failover
        self.failover = () if routing is None else routing.policy.failover
        if self.failover != before:
            self.on_failover()
        if self.holds_policy and routing is not None:
            routing = replace(routing, policy=self.policy) if self.policy else None
        is_changed = instances != self.instances
        policy = DEFAULT if routing is None else routing.policy
        tags = _tags_in(entries)
        self.has_several_versions = len({e.instance.version for e in entries}) > 1
        with self._lock:
            if tags != self._tags:
                self._retag(tags)
            self._router.update(routing or Routing(DEFAULT, entries), defaults)
            self.policy = None if routing is None else policy
            self.retry_rules = rules = retry_rules(policy)
            self.retry = rules if policy.retry == DEFAULT.retry else policy.retry
            self.breaker = defaults.fill(policy).breaker
            self.timeout_s = policy.timeout_ms / 1000 or None
            if is_changed:
                self.instances = instances
        if is_changed:
            former, self._changed = self._changed, asyncio.Event()
            former.set()
        self.entries = entries
        self.on_update()

    def _retag(self, tags: set[Tags]) -> None:
        if not self._tags <= tags:
            self._hand_over_ends_s = time.monotonic() + HAND_OVER_S
        self._tags, self._has = tags, _finder(tags)
        self._retagged.notify_all()
        former, self._retagged_event = self._retagged_event, asyncio.Event()
        former.set()

    def release_policy(self) -> None:
        """Apply the newest policy, which ``holds_policy`` has delayed so far."""
        self.holds_policy = False
        self.update(*self._latest)

    async def __aiter__(self) -> AsyncIterator[Change]:
        seen: tuple[Instance, ...] | None = None
        while not self.is_closed:
            instances, changed = self.instances, self._changed
            if instances != seen:
                yield change(seen or (), instances)
                seen = instances
            else:
                await changed.wait()
