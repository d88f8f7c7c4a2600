"""Makes trial calls to ejected (half-open) instances, with permits from a replica.

    a call that could be a trial -> ask for a permit -> a later call uses it -> report
                                           ^------------- the trial passed -------'

No call waits for the registry, so the permit is fetched in advance. The replica limits
the trial calls of all clients together. A permit expires if no outcome is reported for
it, so a client need not return an unused permit.

A *quiet* client calls a service so rarely that a permit would expire before its next
call. A quiet client assumes that the time until its next call will equal the gap
between its last two calls, and asks for a permit just before that time is up. It asks
only if the set of half-open instances has not changed for several such gaps. This way,
busy clients get the permits first, and a quiet client rarely spends one of its calls on
a trial that fails.
"""

import asyncio
import logging
import math
import random
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import quote, urlencode
from weakref import WeakKeyDictionary

import msgspec

from registry.client.asking.asker import Asker, decoded
from registry.client.background import in_background
from registry.client.calling.reporter import FirstTry, Reporter
from registry.client.errors import Refused, RegistryError
from registry.client.instance import Instance
from registry.client.picking.outcomes import CANCELLED, GIVEN_UP, HUNG, SUCCESS
from registry.client.picking.picks import key_of
from registry.client.watching.view import View

# The pause after each request for a permit, and after each report of a trial call. It
# limits the extra load that a client puts on the registry.
REQUEST_EACH_S = 0.25
# How long to wait before asking again, after the replica had no permit to give. The
# replica limits the trial calls of all callers together, so most callers of a service
# get no permit.
NO_PERMIT_PAUSE_S = 2.0
# The pause after a refused request for a permit: either the replica's version has no
# permits, or the token lacks the permission to report.
REFUSED_PAUSE_S = 60.0
# Three settings for a *quiet* client, which calls a service rarely.
#
# - QUIET_GAP_S: a client is quiet if the gap between two of its calls to the service is
#   longer than this.
# - QUIET_WAIT_GAPS: a quiet client asks for a permit only after the set of half-open
#   instances has not changed for this many times its own gap.
# - AHEAD_S: it then asks this many seconds before it expects its next call.
QUIET_GAP_S, QUIET_WAIT_GAPS, AHEAD_S = 3.0, 4, 1.5
# A trial call must begin within this fraction of its permit's lifetime.
USABLE_PART = 2 / 3
# The maximum number of half-open instances that a request for a permit names. A replica
# accepts no more than this.
MAX_CANDIDATES = 10
MAX_UNREPORTED = 1_000

# A separate generator, because the program may have seeded the global one.
_random = random.Random()
_log = logging.getLogger("registry.client")


class _Answer(msgspec.Struct):
    """The response to ``POST /route/NAME/trial``; empty if there is no permit."""

    pick: str = ""
    host: str = ""
    port: int = 0
    lease_ms: int = 0


@dataclass(frozen=True, slots=True)
class Permit:
    """Allows one trial call, which must begin before ``until_s``.

    The replica forgets the permit at ``ends_s``.
    """

    instance: Instance
    pick: str
    # The URL of the replica that issued the permit.
    url: str
    until_s: float
    ends_s: float


@dataclass(slots=True)
class _Service:
    permit: Permit | None = None
    asks_from_s: float = 0.0


# A trial call that has ended. The values are: the view of the called service, the
# call's permit, its outcome, its latency in seconds, and its ``FirstTry``, if any.
_Ended = tuple[View, Permit, str, float, FirstTry | None]


class Trials:
    """Fetches permits for trial calls, and reports the outcomes of these calls.

    Any thread may take a permit, and may record that a trial call has ended. All
    requests to the registry are sent by one background task.
    """

    def __init__(
        self,
        asker: Asker,
        reporter: Reporter,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._asker = asker
        self._reporter = reporter
        self._clock = clock
        # The garbage collector may end an abandoned call at any moment, even in a
        # thread that already holds this lock. So the lock is reentrant.
        self._lock = threading.RLock()
        self._services: WeakKeyDictionary[View, _Service] = WeakKeyDictionary()
        self._wanted: dict[View, list[Instance]] = {}
        # The requests for permits that are planned for later. A client that calls a
        # service rarely (see QUIET_GAP_S) asks for a permit just before its next call.
        # The key is the service's view. The value says when to ask, and for which
        # instances.
        self._planned: dict[View, tuple[float, list[Instance]]] = {}
        self._ended: deque[_Ended] = deque(maxlen=MAX_UNREPORTED)
        self._wake = asyncio.Event()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """On the running loop, start the task that gets permits and sends reports."""
        if self._task is None:
            self._loop = asyncio.get_running_loop()
            self._task = in_background(self._run(), name="registry trial calls")

    async def close(self) -> None:
        """Stop the task, and hand the unsent outcomes to the regular reporter."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
        while self._ended:
            self._count(self._ended.popleft(), is_slow=False)

    def take(
        self, view: View, is_suitable: Callable[[Instance], bool]
    ) -> Permit | None:
        """Return a permit for a call that begins now, or request one for later.

        ``is_suitable`` returns True for an instance to which this call may be sent.
        """
        now_s, half_open = self._clock(), view.half_open
        with self._lock:
            service = self._services.setdefault(view, _Service())
            gap_s, waited_s = now_s - view.called_s, now_s - view.half_open_s
            is_quiet = gap_s > QUIET_GAP_S
            if is_quiet and waited_s >= QUIET_WAIT_GAPS * gap_s:
                self._want(view, is_suitable, now_s + gap_s - AHEAD_S, is_planned=True)
            permit, service.permit = service.permit, None
            if permit and now_s < permit.until_s and permit.instance in half_open:
                if is_suitable(permit.instance):
                    return permit
                service.permit = permit
            elif not is_quiet:
                self._want(view, is_suitable, now_s, is_planned=False)
        return None

    def _want(
        self,
        view: View,
        is_suitable: Callable[[Instance], bool],
        at_s: float,
        *,
        is_planned: bool,
    ) -> None:
        service, half_open = self._services[view], view.half_open
        if at_s < service.asks_from_s:
            return
        if len(half_open) > MAX_CANDIDATES:
            half_open = tuple(_random.sample(half_open, MAX_CANDIDATES))
        if suitable := list(filter(is_suitable, half_open)):
            if is_planned:
                self._planned[view] = at_s, suitable
            else:
                service.asks_from_s, self._wanted[view] = math.inf, suitable
            self._wake_task()

    def ended(
        self,
        view: View,
        permit: Permit,
        outcome: str,
        took_s: float,
        first: FirstTry | None,
        *,
        is_slow: bool,
    ) -> None:
        """Report the outcome of a trial call.

        Normally the report identifies the call by its permit. But such a report cannot
        say "slow" or "hung", and the replica ignores it once the permit has expired. So
        slow calls, hung calls and calls that outlast their permit go into the regular
        batched report, which names the instance by its address. So do calls that the
        caller has cancelled or stopped waiting for.
        """
        ended = view, permit, outcome, took_s, first
        is_late = self._clock() + REQUEST_EACH_S >= permit.ends_s
        if is_slow or is_late or outcome in (CANCELLED, GIVEN_UP, HUNG):
            self._count(ended, is_slow=is_slow)
        else:
            self._ended.append(ended)
            self._wake_task()

    def _count(self, ended: _Ended, *, is_slow: bool) -> None:
        view, permit, outcome, took_s, first = ended
        key, count = key_of(permit.instance), self._reporter.count
        count(view.name, key, outcome, took_s=took_s, is_slow=is_slow, first=first)

    def _wake_task(self) -> None:
        if self._loop is not None:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._wake.set)

    async def _run(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._ended or self._wanted or self._planned:
                try:
                    await self.send_next()
                except RegistryError as error:
                    _log.debug("A request about a trial call failed: %s", error)
                except Exception:
                    # A bug must not end this task, or the outcomes of trial calls would
                    # be lost.
                    _log.exception("A request about a trial call failed unexpectedly")
                await asyncio.sleep(REQUEST_EACH_S)

    async def send_next(self) -> None:
        """Send the next request, if one is due. Raises Refused or Unavailable."""
        with self._lock:
            for view, (at_s, instances) in list(self._planned.items()):
                if at_s <= self._clock():
                    del self._planned[view]
                    # Drop any earlier permit, because it would expire before the
                    # client's next call.
                    self._services[view].permit, self._wanted[view] = None, instances
        if self._ended:
            await self._report(self._ended.popleft())
        elif self._wanted:
            with self._lock:
                view = next(iter(self._wanted))
                instances = self._wanted.pop(view)
            await self._ask(view, instances)

    async def _report(self, ended: _Ended) -> None:
        view, permit, outcome, _, first = ended
        # Send no latency. The replica would compare it with the policy's ``slow_ms``,
        # but the caller may have set its own threshold with ``slow_s``.
        body: dict[str, object] = {"pick": permit.pick, "outcome": outcome}
        if first and first.key_hash:
            body["key_hash"] = first.key_hash
        if first and outcome == SUCCESS and 100 <= first.status < 600:
            body["status"] = first.status
        await self._asker.report("/report", body, to=permit.url, is_once=True)
        if outcome == SUCCESS:
            # Ask for the next permit now. Otherwise the next call would find no permit
            # and only request one, so only every second call could be a trial call.
            with self._lock:
                self._wanted.setdefault(view, [permit.instance])

    async def _ask(self, view: View, instances: list[Instance]) -> None:
        with self._lock:
            service = self._services.setdefault(view, _Service())
            known = {(i.host, i.port): i for i in instances if i in view.half_open}
            if not known or service.permit:
                service.asks_from_s = 0.0
                return
            service.asks_from_s = math.inf
        query = urlencode([("instance", one.address) for one in known.values()])
        path = f"/route/{quote(view.name, safe='')}/trial?{query}"
        asked_s, pause_s = self._clock(), NO_PERMIT_PAUSE_S
        try:
            response = await self._asker.report(path, None)
            answer = decoded(response, _Answer)
            if instance := known.get((answer.host, answer.port)):
                lease_s = answer.lease_ms / 1000
                until_s, ends_s = asked_s + USABLE_PART * lease_s, asked_s + lease_s
                permit = Permit(instance, answer.pick, response.url, until_s, ends_s)
                with self._lock:
                    service.permit, pause_s = permit, 0.0
        except Refused:
            pause_s = REFUSED_PAUSE_S
            raise
        finally:
            service.asks_from_s = self._clock() + pause_s
