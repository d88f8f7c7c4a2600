"""Calls to other services: picks an instance, times the call, and reports it.

The client watches the instance list of each service that it has called. So even a
service that is rarely called can be reached while the registry is down.

The registry records which clients call a service, but watching does not count as
calling. If it did, the registry would think that a caller still needs a job that has
finished and has no instances left. Instead, the registry learns of real calls from the
client's first read of the service, from its reports of calls, and from its reports of
failed lookups (``Misses``).
"""

import asyncio
import math
import time
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from contextvars import Context
from functools import partial
from typing import Any, TypedDict, Unpack

from registry.client.asking.queries import Words, tags_of
from registry.client.calling.bodies import Bodies
from registry.client.calling.names import UrlName, alike, check_name, choose
from registry.client.calling.reporter import FirstTry, Reporter, name_of
from registry.client.calling.spans import begin_span, end_span
from registry.client.calling.trials import Permit, Trials
from registry.client.errors import NoInstance, Refused, Unavailable
from registry.client.instance import Instance
from registry.client.options import warn_of_unknown
from registry.client.picking.avoidance import HANGS_S
from registry.client.picking.call_state import CallState
from registry.client.picking.outcomes import (
    CANCELLED,
    GIVEN_UP,
    HUNG,
    HUNG_TIMEOUT,
    IGNORED,
    NOT_CONNECTED,
    OVERDUE,
    RESET,
    SUCCESS,
    UNJUDGED,
    WAITING,
    ends_a_wait,
    outcome_of,
    status_in,
)
from registry.client.picking.picks import (
    BY_POLICY,
    Headers,
    Tags,
    Tried,
    addresses_of,
)
from registry.client.watching.list_files import SavedList
from registry.client.watching.source import ViewSource
from registry.client.watching.view import View
from registry.selection.hung_calls import WAITING_EACH_S
from registry.selection.results import PASSED, Meaning, key_hash_of, meaning_of
from registry.selection.retries import ExpectedRetries
from registry.support.bounded_map import BoundedMap
from registry.support.names.addresses import NO_INSTANCE
from registry.support.names.remote_names import datacenter_of

# A call is late after LATE_S without a response. The client then reads the service's
# instance list again, because the instance may have moved. The client looks for late
# calls every LOOK_EACH_S.
LATE_S, LOOK_EACH_S = 1.0, 0.5
# The maximum number of watched services. Each called service is watched. At this limit,
# the least recently used view is closed.
MAX_VIEWS = 1_000
# The most lookups of service names that may run at once. If the current replica fails,
# they all need a retry at another replica. The client's retry budget is large enough
# for this many.
MAX_LOOKUPS = 12
# How long to wait before a name without instances is looked up again. LOOK_AGAIN_S
# applies if the client watches that service, and UNKNOWN_AGAIN_S if it does not.
LOOK_AGAIN_S, UNKNOWN_AGAIN_S = 5.0, 1.0
# HTTP libraries convert the service's name in a URL to lower case, so `shop` in a URL
# may mean the service `Shop`. Even if the client already watches `shop`, a call
# therefore first asks the registry for other spellings. The call waits at most
# SPELLING_S for the answer, or only EMPTY_SPELLING_S if the watched service has no
# instances.
SPELLING_S, EMPTY_SPELLING_S = 1.0, 0.2
NOT_PERMITTED = 403
CASE_NOTE = (
    "HTTP libraries write the name in a URL in lower case. If the service's name has"
    " capitals, percent-encode them: registry://%4Frder%53ervice/ is OrderService"
)


class Choice(TypedDict, total=False):
    """Options of ``call``: how the instance is picked. See ``View.pick``."""

    policy: str
    key: str
    tag: Words
    zone: str
    exclude: Collection[str]
    headers: Headers
    attributes: Mapping[str, object]
    # A call that takes longer than this counts as slow. The default is the policy's
    # ``slow_ms``.
    slow_s: float


class Call(CallState):
    """One call in progress."""

    # ``is_first`` is True for the first try of a request, and False for a retry.
    # ``key_hash`` is the hash of the call's routing key. It is computed only for a
    # first try to a service that has several versions, and is 0 otherwise.
    is_first, key_hash = True, 0
    # These flags record what was already done for a call that is still waiting for its
    # response:
    #
    # - ``was_compared``: the call was counted as "given up" in the statistics that
    #   compare the service's versions.
    # - ``was_hung``: the call was reported with the outcome HUNG. The usual outcome for
    #   a call that has waited too long is OVERDUE. HUNG is used if the registry has not
    #   told us how long is too long (older replicas do not).
    # - ``was_late``: the call has waited for LATE_S, and was handled as a late call.
    was_compared = was_hung = was_late = False
    # Called on the client's loop every LOOK_EACH_S, once the call has waited for
    # LATE_S.
    on_late: Callable[[], None] | None = None

    def __init__(self, instance: Instance, view: View) -> None:
        super().__init__(instance)
        # After a failover, ``view`` and ``service`` refer to the failover service, not
        # to the requested service.
        self.view, self.service = view, view.name
        # The policy's timeout for receiving the response headers, or None.
        self.timeout_s = view.timeout_s


class Calls:
    """Keeps a view of each called service."""

    def __init__(self, source: ViewSource, reporter: Reporter, trials: Trials) -> None:
        self._source = source
        self._reporter = reporter
        self._trials = trials
        self._views: dict[str, View] = {}
        # Caches which service a name in a URL refers to. Each value is the service's
        # registered name, and an expiry time. The expiry matters only if the service
        # has no instance: the name is then looked up again after that time.
        self._found: dict[UrlName, tuple[str, float]] = {}
        self._refused = BoundedMap[UrlName, tuple[Refused, float]](MAX_VIEWS)
        self._beginning: dict[object, asyncio.Task[View]] = {}
        self._lookups = asyncio.Semaphore(MAX_LOOKUPS)
        self._kept: set[str] = set()
        # The limit on watched services that have no instances. Below the limit, the
        # client watches any service that a URL names, even an unknown one. At the
        # limit, it starts to watch a service only if the registry knows that service.
        self.max_empty_views = MAX_VIEWS
        # The OpenTelemetry kind of a call's span. It is not CLIENT, because in an
        # application the HTTP library's instrumentation creates the CLIENT span.
        self.span_kind = "INTERNAL"
        self._retries = ExpectedRetries()
        # ``_running`` holds the calls in progress. ``_report_s`` is when the client
        # next reports the calls that are still waiting for a response.
        self._running: dict[Call, None] = {}
        self._report_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self.bodies = Bodies()
        # Counters for metrics. A call counts under ``HUNG`` once it is judged to be
        # hanging, even if the caller is still waiting for it. Any other call that the
        # caller abandons counts under ``GIVEN_UP``. No call counts under both.
        self.abandoned = {GIVEN_UP: 0, HUNG: 0}

    @property
    def views(self) -> Collection[View]:
        """The views of the called services."""
        return self._views.values()

    async def view(self, name: str) -> View:
        """Return the view of a service; the first call to the service creates it.

        Raises Refused or Unavailable.
        """
        check_name(name)
        return self._views.get(name) or await self._once(self._begin, name)

    async def check_access(self, timeout_s: float) -> None:
        """Raise Refused or Unavailable, unless a replica accepts this client."""
        try:
            with self._source.noting_refusals():
                await self._source.asker.look("/access", timeout_s=timeout_s)
        except Refused as error:
            if error.status != 404:
                raise
            # Either the URL is wrong, or the replica runs release 0.1.0, which has no
            # ``/access``. Request ``/services`` to tell the two cases apart.
            await self._source.asker.look("/services", timeout_s=timeout_s)

    def keep(self, name: str) -> None:
        """Make sure that a service stays watched once it has been found.

        The limits on the number of watched services, such as MAX_VIEWS, then do not
        apply to this service.
        """
        self._kept.add(name.lower())

    async def find(self, wanted: UrlName, wait_s: float = math.inf) -> View:
        """Return the view of the service that a URL names.

        Raises Refused, which may be NoInstance. Raises Unavailable when ``wait_s`` or
        the client's timeout has passed. If only ``wait_s`` has passed, the lookup
        continues in the background, so that later calls can use its result.
        """
        if view := self.found(wanted):
            return view
        check_name(wanted.name)
        refusal, until_s = self._refused.get(wanted, (None, 0.0))
        if refusal is not None and time.monotonic() < until_s:
            raise refusal.with_traceback(None)
        name, _ = self._found.get(wanted, (wanted.name, 0.0))
        if view := None if refusal else self._views.get(name):
            wait_s = min(wait_s / 2, SPELLING_S if view.instances else EMPTY_SPELLING_S)
        try:
            if len(self._beginning) >= MAX_VIEWS and name.lower() not in self._kept:
                raise Unavailable(f"{MAX_VIEWS} names are waiting for the registry")
            return await self._once(self._find, wanted, wait_s)
        except Unavailable:
            if view is None or view.is_closed:
                raise
            return self._remember(wanted, view)

    def found(self, wanted: UrlName) -> View | None:
        """Return the cached result of ``find``; None if a lookup is needed.

        It may be called from any thread.
        """
        name, again_s = self._found.get(wanted, ("", 0.0))
        view = self._views.get(name)
        if view is None or view.instances or view.standbys:
            return view
        return view if time.monotonic() < again_s else None

    async def close(self) -> None:
        """Forget all views. They are closed by the event feed that updates them."""
        self._views.clear()
        if self._timer is not None:
            self._timer.cancel()
        beginning = list(self._beginning.values())
        for task in beginning:
            task.cancel()
        await asyncio.gather(*beginning, return_exceptions=True)
        await self._trials.close()

    async def _once[T](
        self,
        begin: Callable[[T], Coroutine[Any, Any, View]],
        key: T,
        wait_s: float = math.inf,
    ) -> View:
        """Run ``begin(key)`` once for all concurrent callers, and share the result."""
        beginning, asker = self._beginning.get(key), self._source.asker
        if beginning is None:
            beginning = asyncio.create_task(begin(key), name=f"watch {key}")
            self._beginning[key] = beginning
            beginning.add_done_callback(lambda _: self._beginning.pop(key, None))
            # Retrieve the task's exception. Otherwise asyncio would log it as never
            # retrieved if all callers have stopped waiting.
            beginning.add_done_callback(lambda t: t.cancelled() or t.exception())
        await asyncio.wait([beginning], timeout=min(wait_s, asker.timeout_s))
        if not beginning.done():
            raise asker.unavailable()
        return beginning.result()

    async def _begin(self, name: str) -> View:
        view = await self._source.cache(name)
        if len(self._views) >= MAX_VIEWS:
            self._close_longest_unused()
        self._views[name] = view
        self.start()
        return view

    def start(self) -> None:
        """Start the background work, on the running loop."""
        self._reporter.start()
        self._trials.start()
        if self._timer is None:
            self._find_late(time.monotonic())

    def _find_late(self, now_s: float) -> None:
        """Handle the calls that still wait for a response; schedule the next check.

        When a machine drops packets, calls to it do not fail for a long time. So a late
        call also makes the client read the instance list again.

        ``now_s`` is when this check was due, not the current time. The process may have
        been paused since then, and may not have read the responses that arrived during
        the pause.
        """
        self._timer = asyncio.get_running_loop().call_later(
            LOOK_EACH_S,
            self._find_late,
            time.monotonic() + LOOK_EACH_S,
            context=Context(),
        )
        if is_due := now_s >= self._report_s:
            self._report_s = now_s + WAITING_EACH_S - now_s % WAITING_EACH_S
        for call in self._running.copy():
            if (waited_s := call.waited_s(now_s)) >= LATE_S:
                if not call.was_late:
                    call.was_late = True
                    call.view.on_failure(call.service)
                if call.on_late is not None:
                    call.on_late()
            if is_due and waited_s >= WAITING_EACH_S:
                self._report_waiting(call, waited_s)

    def _report_waiting(self, call: Call, waited_s: float) -> None:
        """Report a call that has waited so long that it may never end.

        Such a call also affects the statistics that compare a service's versions. Once
        it has waited for ``HANGS_S``, they count it as given up. If the call fails
        later, they also count that failure.

        But if it succeeds later, they ignore the success, because long polls would
        distort the comparison. Long polls to an old version would already be
        succeeding, while those to a new canary would all still be waiting. The canary
        would then look worse.
        """
        limit_s = self._reporter.overdue_s.get(call.service, 0.0)
        name = name_of(call.instance)
        count = partial(self._reporter.count, call.service, name, key=call.key)
        if not call.is_overdue and call.view.hangs(call, limit_s):
            call.is_overdue, call.was_hung = True, not limit_s
            self.abandoned[HUNG] += 1
            count(HUNG if call.was_hung else OVERDUE)
        if not limit_s:
            count(UNJUDGED)
        elif call.is_overdue and waited_s >= limit_s:
            count(WAITING)
        is_compared = call.is_first and call.view.has_several_versions
        if is_compared and waited_s >= HANGS_S and not call.was_compared:
            call.was_compared = True
            count(CANCELLED, first=FirstTry("given_up", call.key_hash))

    def _close_longest_unused(self) -> None:
        for view in sorted(
            self._views.values(), key=lambda v: max(v.opened_s, v.called_s)
        ):
            if not view.is_busy and view.name.lower() not in self._kept:
                self._views.pop(view.name).close()
                self._found = {
                    k: v for k, v in self._found.items() if v[0] != view.name
                }
                return

    async def _find(self, wanted: UrlName) -> View:
        look_up = partial(self._look_up, wanted)
        found = await self._source.fallback.race(look_up, wanted.name, is_in_url=True)
        view = await self.view(found.name) if isinstance(found, SavedList) else found
        self._source.disk.alias(wanted.name, view.name)
        return self._remember(wanted, view)

    async def _look_up(self, wanted: UrlName) -> View:
        turn = nullcontext() if wanted.name.lower() in self._kept else self._lookups
        try:
            async with asyncio.timeout(self._source.asker.timeout_s), turn:
                return await self._view_of(wanted, is_repeated=wanted in self._refused)
        except TimeoutError:
            raise self._source.asker.unavailable() from None
        except Refused as error:
            if error.status == NOT_PERMITTED and not wanted.is_exact:
                error.add_note(CASE_NOTE)
            if wanted.hint:
                error.add_note(wanted.hint)
            self._remember_refusal(wanted, error)
            raise

    def _remember(self, wanted: UrlName, view: View) -> View:
        self._refused.pop(wanted, None)
        if wanted not in self._found and len(self._found) >= 4 * MAX_VIEWS:
            # The cache is full. Evict its newest entry, not its oldest. If URLs spell a
            # service's name in very many ways, each new spelling then evicts only the
            # previous one, and the older names stay cached.
            self._found.popitem()
        self._found[wanted] = view.name, time.monotonic() + LOOK_AGAIN_S
        return view

    def _remember_refusal(self, wanted: UrlName, error: Refused) -> None:
        self._found.pop(wanted, None)
        for_s = UNKNOWN_AGAIN_S if isinstance(error, NoInstance) else LOOK_AGAIN_S
        self._refused.put(wanted, (error, time.monotonic() + for_s))

    async def _view_of(self, wanted: UrlName, *, is_repeated: bool) -> View:
        """Look up the service that a URL names, and return its view.

        In a name such as ``shop:8080``, the ending may be a part of the service's name,
        or a port. So the whole name is tried first. If that finds no service, the
        ending is taken for a port, and ``shop`` is tried.
        """
        try:
            is_plain = wanted.is_exact and not wanted.has_port
            if is_plain and await self._has_instances(wanted.name):
                return await self.view(wanted.name)
            name = await self._registered_name(wanted)
            # If we are at the limit of watched services, watch this one only if it
            # exists. ``is_repeated`` means that an earlier lookup of the name has
            # failed. A name that is requested again is probably a stopped service and
            # not a typo, so the registry should then record this client as its caller.
            if self._has_room(name) or await self._source.exists(
                name, is_noted=is_repeated
            ):
                return await self.view(name)
        except Refused as error:
            is_unknown = isinstance(error, NoInstance) or error.status == NOT_PERMITTED
            if not (wanted.has_port and is_unknown):
                raise
            wanted = UrlName(wanted.name.rpartition(":")[0], wanted.is_exact)
            return await self._view_of(wanted, is_repeated=is_repeated)
        raise NoInstance(f"{name} has no healthy instance", code="no_instance")

    def _has_room(self, name: str) -> bool:
        """True if we may watch ``name`` without checking that the service exists.

        That is the case while the client is below its limits on watched services. It is
        also the case if the service is watched already, or was passed to ``keep``.
        """
        if name in self._views or name.lower() in self._kept:
            return True
        empty = sum(not view.instances for view in self._views.values())
        return empty < self.max_empty_views and len(self._views) < MAX_VIEWS

    async def _has_instances(self, name: str) -> bool:
        """True if a service with this name has instances.

        The name may be a typo, so this lookup does not make the registry record this
        client as a caller of the service.
        """
        view = self._views.get(name)
        return bool(view.instances if view else await self._source.peek(name))

    async def _registered_name(self, wanted: UrlName) -> str:
        meant: dict[str, str] = {}

        async def read(after: str, limit: int) -> tuple[list[str], bool]:
            page = await self._source.services(after, limit, datacenter_of(wanted.name))
            meant.update({s.service_name: s.barred_by for s in page.services})
            return [one.service_name for one in page.services], bool(page.next)

        try:
            found = await alike(wanted.name, read)
        except Refused, Unavailable:
            # We could not list the services to find other spellings of the name. For
            # example, a token that is limited to some services may not list them all.
            # So use the name as the URL spells it.
            return wanted.name
        names = list(dict.fromkeys(meant[name] or name for name in found))
        if wanted.has_port and not names:
            raise NoInstance(f"no service is called {wanted.name}", code="no_instance")
        return choose(wanted, names)

    async def refresh(self, view: View) -> None:
        """Read the view's service and its failover services from the registry again.

        ``view`` need not be one of this object's own views. It can also be a view that
        the client's ``watch`` method has returned.
        """
        await self._source.refresh(view)

    def known(self, name: str) -> View | None:
        """Return the service's view if it is watched. Any thread may call this."""
        return self._views.get(name)

    @contextmanager
    def made(
        self, view: View, wait_s: float = 0.0, /, **choice: Unpack[Choice]
    ) -> Iterator[Call]:
        """Pick an instance, and count the outcome of the ``with`` block.

        The call may need a tag such as ``leader`` that is just moving from one instance
        to another. ``wait_s`` is how long the thread may then block until an instance
        has the tag. Async code must not block, so it awaits ``View.await_hand_over``
        beforehand instead.

        Raises NoInstance. Any thread may call this method.
        """
        for option in choice:
            if option not in Choice.__optional_keys__:
                warn_of_unknown("call", option)
        tags = tags_of(choice["tag"]) if "tag" in choice else ()
        permit = self._permit(view, choice, tags) if view.half_open else None
        view.called_s = time.monotonic()
        if permit:
            instance = permit.instance
        else:
            view, instance = self._pick(view, choice, tags, wait_s)
        call = Call(instance, view)
        call.is_trial, call.key = permit is not None, choice.get("key", "")
        if exclude := choice.get("exclude"):
            call.is_first = not self._is_retry(exclude)
        if call.is_first and view.has_several_versions:
            call.key_hash = key_hash_of(call.key)
        self._running[call] = None
        view.began(instance, call)
        has_waited = False
        try:
            begin_span(call, view.name, self.span_kind)
            yield call
        except BaseException as error:
            has_waited = ends_a_wait(error) and not call.waits_for_caller
            call.status = call.status or status_in(error)
            call.outcome = call.outcome or outcome_of(error)
            raise
        finally:
            self._end(call, permit, choice.get("slow_s"), has_waited=has_waited)
            if call.span is not None:
                end_span(call)

    def _end(
        self,
        call: Call,
        permit: Permit | None,
        slow_s: float | None,
        *,
        has_waited: bool,
    ) -> None:
        self._running.pop(call, None)
        view, instance = call.view, call.instance
        if call.reading_s:
            call.read_ended(is_given_up=True)
        if call.request_hash:
            self.bodies.ended(call)
        if (call.waits_for_caller or call.has_paused) and _is_callers_fault(call):
            call.outcome = SUCCESS if call.status else CANCELLED
        outcome, status, took_s = call.outcome or SUCCESS, call.status, call.took_s
        settings = view.breaker
        meaning = meaning_of(outcome, status, took_s * 1_000 * has_waited, settings)
        if call.stalled_s and call.must_end and meaning in PASSED:
            meaning = meaning_of(CANCELLED, 0, call.stalled_s * 1_000, settings)
        call.meaning, call.response_s = meaning, took_s
        call.is_slow = took_s > (settings.slow_ms / 1_000 if slow_s is None else slow_s)
        is_reached = None if outcome == CANCELLED else call.is_reached
        view.ended(instance, call, is_reached=is_reached)
        if call.has_hung and meaning != "failed":
            meaning = "given_up"
        if meaning != "ok":
            if meaning in ("failed", "given_up"):
                view.on_failure(view.name)
            self._retries.add(instance.address)
            outcome = _reported(call, outcome, meaning)
            if outcome in self.abandoned and not call.is_overdue:
                self.abandoned[outcome] += 1
        is_counted = call.was_compared and meaning in ("ok", "given_up")
        is_compared = call.is_first and meaning != "ignored" and not is_counted
        first = FirstTry(meaning, call.key_hash, status) if is_compared else None
        if permit and not call.is_overdue:
            self._trials.ended(
                view, permit, outcome, took_s, first, is_slow=call.is_slow
            )
            return
        if call.has_hung and meaning == "failed":
            outcome = HUNG_TIMEOUT
        self._reporter.count(
            view.name,
            name_of(instance),
            IGNORED if meaning == "ignored" and status else outcome,
            took_s=took_s,
            is_slow=call.is_slow,
            first=first,
            # If this call was reported as OVERDUE while it was waiting, the circuit
            # breakers have counted it already. ``is_excused`` tells them not to count
            # it a second time.
            is_excused=call.is_excused or (call.is_overdue and not call.was_hung),
            key=call.key,
            status=status,
        )

    def _is_retry(self, exclude: Collection[str]) -> bool:
        return isinstance(exclude, Tried) or self._retries.take(addresses_of(exclude))

    def _pick(
        self, view: View, choice: Choice, tags: Tags, wait_s: float
    ) -> tuple[View, Instance]:
        try:
            return view.choose(
                choice.get("policy") or BY_POLICY,
                choice.get("key", ""),
                choice.get("zone", ""),
                choice.get("exclude", ()),
                choice.get("headers"),
                choice.get("attributes"),
                tags,
                wait_s,
            )
        except NoInstance:
            view.on_failure(view.name)
            if tags and view.instances:
                # The service has instances, but none has this call's tags. Do not
                # report that as a failure of the service. The registry behaves the same
                # way when it picks an instance for ``/route``.
                raise
            self._source.misses.add(view.name)
            self._reporter.count(view.name, NO_INSTANCE, "error")
            raise

    def _permit(self, view: View, choice: Choice, tags: Tags) -> Permit | None:
        """Decide whether this call should test an ejected instance (a trial call).

        If so, return the registry's permit for that trial call, which names the
        instance. Otherwise return None. A retry is never used as a trial call.
        """
        if choice.get("exclude"):
            return None
        is_suitable = view.suitable_for_trial(
            choice.get("policy") or BY_POLICY,
            choice.get("key", ""),
            choice.get("zone", ""),
            choice.get("headers"),
            choice.get("attributes"),
            tags,
        )
        return self._trials.take(view, is_suitable)


def _is_callers_fault(call: Call) -> bool:
    """True if the caller's own slowness, not the instance, explains the failure.

    Either the instance was waiting for more of the upload, or the caller had made a
    long pause in sending or reading.
    """
    if call.outcome in (RESET, "error"):
        return call.has_paused or not call.status
    return call.waits_for_caller


def _reported(call: Call, outcome: str, meaning: Meaning) -> str:
    """Return the outcome to report to the registry for a call that was not ok.

    ``meaning`` is how this client has classified the call's result, such as ``failed``
    or ``client_error``. The reported outcome must express that: the registry decides by
    the outcome alone whether the call has failed, and not by its HTTP status.
    """
    if meaning == "given_up" and not call.was_hung:
        return HUNG if call.has_hung else GIVEN_UP
    if meaning != "failed":
        return SUCCESS if meaning == "client_error" else CANCELLED
    if outcome in (NOT_CONNECTED, RESET, "timeout"):
        return outcome
    # The registry takes the outcome "error" for a 5xx response, and blames the whole
    # service for it. So report any other failure as RESET.
    return "error" if call.status >= 500 else RESET
