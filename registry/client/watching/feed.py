"""Follows all services that a client watches, over one stream of events.

    connect to a replica --events--> mirror --> views
        ^                   |
        +-------------------+ connect again, and continue after the last id

The *mirror* holds the lists in memory. The feed connects again when the stream ends,
breaks or falls silent. It also does so when the replica has no leader, and when the
watched services or the client's caller name change. The views keep their content
meanwhile.

Some proxies forward only complete responses, and a stream is never complete. Behind
such a proxy, the feed polls with blocking queries, and tries a stream again with
backoff. While replicas refuse the stream, the feed polls with non-blocking reads. While
replicas refuse the token, the views keep their last lists.
"""

import asyncio
import logging
import random
import time
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from urllib.parse import urlencode

import aiohttp
import msgspec

from registry.client.asking.asker import BUSY, STALE_MS, Asker, now_s
from registry.client.asking.caller import FOLLOWS_POLICIES, unnoted
from registry.client.asking.reasons import reason
from registry.client.asking.transport import FAILURES, HttpTransport, is_dropped
from registry.client.background import in_background
from registry.client.errors import ClientClosed, Refused, problem_of
from registry.client.listing import Listing, listed_in
from registry.client.watching.disk_cache import DiskCache
from registry.client.watching.event_stream import Event, EventParser, Garbage
from registry.client.watching.list_files import SavedList
from registry.client.watching.mirror import HELD_S, Mirror
from registry.client.watching.polling import GENTLE_READS_PER_S, Polling
from registry.client.watching.view import SIGN_S, Freshness, View
from registry.selection.defaults import DEFAULTS_HEADER, Defaults
from registry.selection.report_times import DEFERS_HEADER
from registry.support.names.member_list import BUSY_HEADER
from registry.support.names.remote_names import is_remote

# A stream counts as broken after this long without data. A working replica sends
# something every 15 s. TCP keepalive notices a dead host sooner: see STREAM_DEAD_S.
SILENCE_S = 40.0
# Timeout for a stream's first event. A replica may first need up to 5 s to catch up.
FIRST_S = 8.0
# If a stream stays open for at least this long and then breaks without having delivered
# an event, a proxy is probably buffering it.
HELD_BACK_S = 3.0
# The maximum number of service names in a stream's URL. A client that watches more
# services subscribes to all services instead.
MAX_NAMED = 100
# The limit for the total length of the service names in a stream's request, as a
# request line may have only 8 KiB.
MAX_NAMED_CHARS = 7_000
# If a stream delivers no events, the client polls for this long before it tries a
# stream again. The period doubles after each failed try.
POLLED_S = 60.0
MAX_POLLED_S = 3_600.0
# After a replica has refused the stream, the client keeps trying to open a stream for
# REFUSED_S. Then it polls with non-blocking reads for at least READ_FOR_S.
REFUSED_S, READ_FOR_S = 1.5, 10.0
# The bounds of the exponential backoff after a replica has refused the token.
FIRST_DENIED_S, MAX_DENIED_S = 0.1, 5.0
# Timeout of the ``/ready`` request that checks whether a replica is alive when its
# stream delivers no events.
CHECK_S = 2.0
# The maximum random delay before a reconnect, so that the clients of a failed replica
# do not all reconnect at once.
SPREAD_S = 0.25
_STREAM = "text/event-stream"
# When a replica is overloaded, the client keeps a separate backoff for each kind of
# request. This constant names the kind for requests that open event streams.
KIND = "events"
# At most this many bytes are read from the body of an error response.
_MAX_REFUSAL_BYTES = 4_096
_HELD_BACK = "perhaps a proxy buffers the stream"
_NO_SUCH_PATH = (404, 405, 406, 501)
# Ask for no compression: some proxies buffer events until there is enough to compress.
_UNCOMPRESSED = {"Accept-Encoding": "identity"}

_log = logging.getLogger("registry.client")


class NoEvents(Exception):
    """The registry responds, but streams of events do not arrive."""


class Busy(ConnectionError):
    """The replica has too many watchers, or is overloaded."""


class _Notice(msgspec.Struct):
    """The fields of the events ``age``, ``end``, ``members`` and ``report``."""

    reason: str = ""
    age_ms: int = 0
    members: str = ""
    service_name: str = ""


class Feed:
    """Keeps the watched services' lists up to date, from one event stream.

    Invariant: ``_task`` runs while any service is watched, and never ends by itself.
    """

    def __init__(
        self,
        asker: Asker,
        transport: HttpTransport,
        *,
        on_new_cluster: Callable[[], None],
        is_unnoted: Callable[[], bool] = lambda: False,
        on_forbidden: Callable[[str], None] = lambda _: None,
        cache: DiskCache | None = None,
    ) -> None:
        """Create a feed that follows no service yet.

        - ``on_new_cluster`` is called if the cluster has lost its data.
        - ``is_unnoted`` is called before each new stream. If it returns True, the
          registry is told not to record this client as a caller of the services.
        - ``on_forbidden`` gets each service that the token may no longer discover.
        """
        self._is_unnoted = is_unnoted
        self._asker = asker
        self._transport = transport
        self._on_new_cluster = on_new_cluster
        self._on_forbidden = on_forbidden
        self._disk = cache or DiskCache()
        self._views: dict[str, set[View]] = {}
        # The services whose lists were loaded from disk, and which no replica has yet
        # confirmed to be current. Each value says how old the list is: it is the Unix
        # time at which a replica last confirmed the list before it was saved. See
        # ``View.saved_s``.
        self._saved_s: dict[str, float] = {}
        # The *cache views*: the views that the client's method ``call`` has opened, to
        # keep a service's instances in memory. Views that the program opens with
        # ``watch`` are not in this set. A cache view does not make the registry record
        # this client as a caller of the service.
        self._caches: set[View] = set()
        self._mirror = Mirror()
        self._freshness = Freshness()
        self._polling = Polling(
            asker,
            listed=self._listed,
            lost=self._on_no_answer,
            on_new_cluster=self._hold,
            on_refused=self._on_refused_query,
        )
        # A new stream must begin at this index or later, so that no view goes back in
        # time.
        self._min_index = 0
        self._polled_until_s = 0.0
        # The length of the last polling period; 0 if events have arrived since then.
        self._polled_s = 0.0
        # ``_refused_s`` is the time at which replicas began to refuse the event stream.
        # It is None while they accept the stream. If the refusals go on, the client
        # polls instead, with infrequent non-blocking reads. ``_is_gentle`` is True
        # while it does so.
        self._refused_s: float | None = None
        self._is_gentle = False
        # The current backoff after a refusal of the token; 0 once the token is
        # accepted.
        self._denied_s = 0.0
        # The URL of the replica whose stream the feed follows.
        self._url = ""
        # For each service, the time at which it was last polled.
        self._read_s: dict[str, float] = {}
        self._is_closed = False
        # Called with the names of services that have changed or begun to fail, or whose
        # events may have been missed. The client's reporter (the part that reports
        # calls to the registry) then no longer postpones its reports about these
        # services.
        self.on_news: Callable[[Collection[str]], None] = lambda _: None
        self._is_streaming = False
        # True if the open stream no longer fits what we need: since it was opened, a
        # service was added, or a newer list was read. We must then ignore the stream's
        # events. Otherwise a ``reset`` event, which empties all lists before the stream
        # fills them again, would leave any service that the stream does not cover
        # without instances.
        self._is_outdated = False
        self._task: asyncio.Task[None] | None = None
        self._span: asyncio.Timeout | None = None
        asker.replicas.on_settled = self._move_to

    def add(
        self, name: str, first: Listing | SavedList, *, is_cache: bool = False
    ) -> View:
        """Start following a service, and return a view of it. Raises ClientClosed.

        ``first`` is the initial list, just read from a replica or loaded from disk.
        """
        if self._is_closed:
            raise ClientClosed("the client was closed during the call")
        view = View(name, self._freshness, self._remove)
        listing = first if isinstance(first, Listing) else first.listing()
        is_new = name not in self._views
        # All views share one ``Freshness``. Set it only when the first view is added: a
        # read of one service says nothing about the age of the other views' lists.
        if not self._views:
            age_s = 0 if isinstance(first, Listing) else time.time() - first.confirmed_s
            self._freshness.heard(is_live=listing is first, ago_s=max(0, age_s))
        if is_new:
            self._views[name] = set()
            if isinstance(first, SavedList):
                self._saved_s[name] = first.confirmed_s
            self._mirror.put(name, listing)
            self._min_index = max(self._min_index, listing.index)
            self._reconnect()
        else:
            self._put_if_newer(name, listing)
        if is_cache:
            self._caches.add(view)
        elif self._views[name] <= self._caches:
            # This is the service's first view that is not just a cache (see
            # ``_caches``). So the registry has not yet recorded this client as a caller
            # of the service. Reconnect, so that it does now.
            self._end_stream()
        self._views[name].add(view)
        self._show({name})
        view.saved_s = self._saved_s.get(name)
        if is_new and listing is first:
            self._confirm([name])
        return view

    def refresh(self, name: str, listing: Listing) -> None:
        """Update a service's views with a newly read list, if it is still watched."""
        if name in self._views:
            self._put_if_newer(name, listing)
            self._show({name})
            if name not in self._saved_s:
                self._confirm([name])

    def compare(self, name: str, listing: Listing, url: str) -> None:
        """Apply a list that was read from ``url`` after calls to the service failed.

        Reconnect the event stream if the stream has missed a change, or if the list
        came from a different replica than the stream does.
        """
        if name not in self._views:
            return
        shown = next(iter(self._views[name])).instances
        read = listed_in(listing.entries)
        differs = {(i.address, i.tags) for i in shown} != {
            (i.address, i.tags) for i in read
        }
        if differs and listing.index >= max(self._min_index, self._mirror.index):
            self._mirror.put(name, listing)
            self._show({name})
            self._confirm([name])
            self._min_index = listing.index
            self._reconnect()
        elif url != self._url:
            self._end_stream()

    def _put_if_newer(self, name: str, listing: Listing) -> None:
        """Store a list from a read request, if it is newer than the stream's data."""
        if listing.index > max(self._min_index, self._mirror.index):
            before = next(iter(self._views[name])).policy, self._mirror.defaults[name]
            self._mirror.put(name, listing)
            if (listing.policy.whole(), listing.defaults) != before:
                # The list that we just read has another policy than the event stream
                # gave us. That can happen during an upgrade: the read and the stream
                # may come from replicas of different versions, and one version may not
                # send policies at all. So start a new stream, beginning at the index of
                # the read.
                self._min_index = listing.index
                self._reconnect()

    def is_followed(self, name: str) -> bool:
        """True if the client gets this service's changes at once, by a stream."""
        return self._is_streaming and name in self._views

    def _note_streaming(self, *, is_streaming: bool) -> None:
        if self._is_streaming != is_streaming:
            self._is_streaming = is_streaming
            self.on_news(self._views)

    def renamed(self) -> None:
        """Reconnect under the client's new caller name. Any thread may call it."""
        if (task := self._task) is not None:
            with suppress(RuntimeError):  # Raised if the loop is closed.
                task.get_loop().call_soon_threadsafe(self._end_stream)

    async def close(self) -> None:
        """Close all views and the stream."""
        self._is_closed, task = True, self._task
        for view in [view for views in self._views.values() for view in views]:
            view.close()
        if task is not None:
            await asyncio.wait([task])

    def _remove(self, view: View) -> None:
        """Forget a closed view. When the last view is gone, close the stream."""
        views = self._views[view.name]
        views.discard(view)
        self._caches.discard(view)
        if not views:
            del self._views[view.name]
            self.on_news([view.name])
            self._mirror.drop(view.name)
            self._read_s.pop(view.name, None)
            self._saved_s.pop(view.name, None)
            self._disk.drop(view.name)
        if not self._views and self._task is not None:
            self._task.cancel()
            self._task = None
        elif views <= self._caches and not self._is_closed:
            # The program no longer watches this service: any views that are left only
            # serve as a cache (see ``_caches``). Reconnect, so that the registry stops
            # counting this client as a caller of the service.
            self._end_stream()

    def _used(self) -> list[str]:
        """Return the services for which the registry must record us as a caller."""
        used = (n for n, views in self._views.items() if not views <= self._caches)
        return [] if self._is_unnoted() else sorted(used)

    def _reconnect(self) -> None:
        """Connect again, to get the state of all services that are watched now."""
        self._min_index = max(self._min_index, self._mirror.index)
        self._mirror.restart()
        self._is_outdated = True
        if self._task is None:
            self._task = in_background(self._run(), name="registry events")
        else:
            self._end_stream()

    def _end_stream(self) -> None:
        """End the current stream, so that the background task connects again."""
        if self._span is not None and not self._span.expired():
            self._span.reschedule(now_s())

    def _move_to(self, url: str) -> None:
        if url != self._url:
            self._end_stream()

    # -- the background task

    async def _run(self) -> None:
        pause_s = 0.0
        while True:
            url, wait_s = self._asker.replicas.choose(now_s(), KIND)
            self._url = url
            if self._reads_instead(wait_s):
                wait_s = 0.0
            await asyncio.sleep(max(wait_s, self._denied_s) + pause_s)
            pause_s = random.random() * SPREAD_S
            self._freshness.replica_age_s = 0.0
            is_polled = now_s() < self._polled_until_s
            span = asyncio.timeout_at(self._polled_until_s if is_polled else None)
            self._span, is_silent = span, False
            self._freshness.connecting()
            try:
                async with span:
                    with unnoted(not self._used()):
                        await (self._poll() if is_polled else self._follow(url))
            except ClientClosed:
                return
            except NoEvents as error:
                self._on_no_events(url, error)
            except (*FAILURES, Garbage) as error:
                if span.expired():
                    pause_s = 0.0  # We ended the stream ourselves.
                else:
                    self._on_lost(url, error)
                    is_silent = isinstance(error, TimeoutError)
            except Exception as error:
                # A bug must not end this task, or the views would no longer change.
                _log.exception("Following events failed unexpectedly")
                self._on_lost(url, error)
            finally:
                self._note_streaming(is_streaming=False)
                # Clean up only if this task has not been replaced by a newer task.
                if self._span is span:
                    self._span = None
                    self._mirror.discard_block()
            if is_silent:
                self._asker.replicas.mark_silent(url, now_s())
                await self._asker.look_ahead(url)

    def _reads_instead(self, wait_s: float) -> bool:
        """True if the client should poll, because replicas keep refusing the stream.

        ``wait_s`` is the backoff before the next try of the stream.
        """
        if now_s() < self._polled_until_s:
            return self._is_gentle
        since_s = self._refused_s
        if since_s is None or now_s() + wait_s < since_s + REFUSED_S:
            return False
        if not self._is_gentle:
            _log.warning("No replica accepts the watch. Polling for changes instead")
        round_s = len(self._views) / GENTLE_READS_PER_S
        for_s = max(wait_s, READ_FOR_S + round_s) + random.random()
        self._refused_s = self._polled_until_s = now_s() + for_s
        self._is_gentle = True
        return True

    async def _poll(self) -> None:
        self._read_s = dict.fromkeys(self._views, now_s() - self._freshness.age_s)
        names, used = tuple(self._views), set(self._used())
        if self._is_gentle:
            self._min_index = max(self._min_index, self._mirror.index)
            await self._polling.follow_gently(names, used, self._min_index)
        else:
            await self._polling.follow(names, used)

    def _stop_polling(self) -> None:
        self._polled_until_s, self._refused_s = 0.0, None
        self._end_stream()

    def _on_no_answer(self) -> None:
        self._freshness.lost()
        if self._is_gentle:
            # No replica responds. Polling does not help in an outage, so go back to
            # trying the stream.
            self._stop_polling()

    def _on_refused_query(self, name: str, error: Refused) -> None:
        if error.status == 401:
            self._on_denied(error.detail)
            # Go back to the event stream. While the token is invalid, a stream causes
            # one refused request per try, and polling causes one per service.
            self._stop_polling()
        elif error.status == 403:
            self._disk.delete(name)
            self._on_forbidden(name)
        self._freshness.lost()

    def _on_denied(self, detail: str) -> None:
        """Back off after a 401, but keep trying: the token file may get a new token."""
        self._freshness.refusal = detail or "answered 401"
        self._denied_s = min(MAX_DENIED_S, 2 * self._denied_s or FIRST_DENIED_S)
        self._refused_s = None
        self._disk.delete()

    async def _follow(self, url: str) -> None:
        """Handle one replica's events until either side ends the stream."""
        parser, began_s = EventParser(), now_s()
        # ``is_open``: the response's headers have arrived. ``is_heard``: the stream has
        # delivered a whole block (all the events of one log index).
        is_open = is_heard = False
        self._is_outdated = False
        try:
            async with (
                asyncio.timeout(FIRST_S) as deadline,
                self._transport.stream(
                    url, self._path(), self._headers(), silence_s=SILENCE_S
                ) as response,
            ):
                await self._check(url, response)
                is_open = True
                defaults = response.headers.get(DEFAULTS_HEADER, "")
                self._mirror.connecting(Defaults.parse(defaults))
                async for data in response.content.iter_any():
                    if self._is_outdated:
                        return
                    deadline.reschedule(None)
                    for event in parser.feed(data):
                        if not self._take(event, url):
                            return
                    # A stream counts as working only after it has delivered a whole
                    # block (all the events of one log index).
                    if self._mirror.last_id:
                        is_heard = True
                        self._note_streaming(is_streaming=True)
                        self._freshness.heard()
                        if not self._is_outdated:
                            self._confirm(self._views, self._freshness.replica_age_s)
                        self._on_events(url, lasted_s=now_s() - began_s)
                raise ConnectionError("the stream ended")
        except FAILURES as error:
            if is_open and deadline.expired():
                raise NoEvents(f"only the headers arrived; {_HELD_BACK}") from error
            is_held = is_open and not is_heard and now_s() - began_s >= HELD_BACK_S
            if (is_held or deadline.expired()) and await self._is_alive(url):
                raise NoEvents(f"other requests work; {_HELD_BACK}") from error
            raise

    async def _is_alive(self, url: str) -> bool:
        """True if a replica responds to ``GET /ready`` with a status below 500."""
        try:
            answer = await self._transport.exchange(
                url, "GET", "/ready", None, within_s=CHECK_S
            )
        except FAILURES:
            return False
        return answer.status < 500

    def _on_no_events(self, url: str, error: NoEvents) -> None:
        """Switch to polling for a period that doubles each time."""
        if not self._polled_s:
            _log.warning(
                "No events arrive from %s: %s. Polling for changes instead", url, error
            )
        self._refused_s, self._is_gentle = None, False
        self._polled_s = min(MAX_POLLED_S, 2 * self._polled_s or POLLED_S)
        self._polled_until_s = now_s() + self._polled_s

    def _on_events(self, url: str, *, lasted_s: float) -> None:
        """Reset the polling backoff once a stream has worked for longer than SIGN_S.

        The first events do not prove that the stream works: a proxy may forward the
        beginning of a stream, and hold back the rest.
        """
        if self._polled_s and lasted_s > SIGN_S:
            self._polled_s = 0.0
            _log.warning("Events arrive again from %s", url)

    def _path(self) -> str:
        options = [("service", name) for name in sorted(self._views)]
        if len(options) > MAX_NAMED or len(urlencode(options)) > MAX_NAMED_CHARS:
            # There are too many names for the URL, so ask for all services.
            # ``datacenter=*`` is needed to include the services of other datacenters.
            options = [("datacenter", "*")] if any(map(is_remote, self._views)) else []
        if self._min_index and not self._mirror.last_id:
            options.append(("min_index", str(self._min_index)))
        return f"/events?{urlencode(options)}"

    def _headers(self) -> dict[str, str]:
        headers, used = _UNCOMPRESSED | FOLLOWS_POLICIES, self._used()
        headers[DEFERS_HEADER] = "1"
        if self._mirror.last_id:
            headers["Last-Event-ID"] = self._mirror.last_id
        names = ",".join(used)
        if 0 < len(used) < len(self._views) and len(names) <= MAX_NAMED_CHARS:
            headers["X-Registry-Uses"] = names
        return headers

    async def _check(self, url: str, response: aiohttp.ClientResponse) -> None:
        """Raise unless the response is a stream of events."""
        if response.status == 200 and response.content_type == _STREAM:
            self._asker.replicas.worked(url, KIND)
            if BUSY_HEADER in response.headers:
                self._asker.replicas.avoid(url, now_s())
            self._refused_s, self._is_gentle, self._denied_s = None, False, 0.0
            return
        if response.status == 200 or response.status in _NO_SUCH_PATH:
            raise NoEvents(f"answered {response.status}, {response.content_type}")
        # A 403 means that the token may not discover some watched service. Raise
        # NoEvents to switch to polling, which asks for each service separately.
        if response.status == 403:
            raise NoEvents("the token may not discover all of the watched services")
        if response.status == 400:
            self._mirror.restart()
        lags = response.status == 504 and self._min_index > 0
        if lags and await self._asker.is_new_cluster(url, self._min_index):
            self._min_index = 0
        problem = problem_of(await response.content.read(_MAX_REFUSAL_BYTES))
        if response.status == 401:
            self._on_denied(problem.detail)
        elif self._refused_s is None:
            self._refused_s = now_s()
        is_of_proxy = response.status == 504 and not problem.code
        if is_of_proxy and await self._is_alive(url):
            raise NoEvents("a proxy waited for the end of the stream")
        is_busy = response.status == 429 or problem.code in BUSY
        raise (Busy if is_busy else ConnectionError)(f"answered {response.status}")

    def _take(self, event: Event, url: str) -> bool:
        """Handle one event; return False if we must switch to another replica."""
        replicas = self._asker.replicas
        if event.kind == "age":
            age_ms = event.decoded(_Notice).age_ms
            self._freshness.replica_age_s = age_ms / 1000
            return age_ms < STALE_MS or not replicas.mark_stale(url, now_s())
        if event.kind == "report":
            self.on_news([event.decoded(_Notice).service_name])
            return True
        if event.kind == "members":
            self._transport.heard_members(url, event.decoded(_Notice).members)
            return True
        if event.kind == "end":
            if event.decoded(_Notice).reason != "expired":
                replicas.failed(url, now_s())
            return False
        cluster = self._mirror.cluster
        self._show(self._mirror.take(event, now_s()))
        if cluster not in ("", self._mirror.cluster):
            self._handle_new_cluster()
        return True

    def _handle_new_cluster(self) -> None:
        """React to a cluster that has lost its data: make the client register again.

        The views keep showing the former cluster's instances for ``HELD_S``.
        """
        _log.warning("The registry lost its data and began again; registering again")
        self._min_index = 0
        self._disk.delete()
        self._on_new_cluster()
        asyncio.get_running_loop().call_later(HELD_S + 0.1, self._release)

    def _on_lost(self, url: str, error: Exception) -> None:
        _log.debug("Lost the events of %s: %s", url, reason(error))
        busy_with = KIND if isinstance(error, Busy) else ""
        self._asker.replicas.failed(
            url, now_s(), busy_with=busy_with, is_dropped=is_dropped(error)
        )
        self._freshness.lost()

    # -- lists of instances

    def _listed(self, name: str, listing: Listing, *, is_live: bool) -> None:
        """Apply a list that polling has read, and show it in the service's views."""
        if name in self._views:
            self._read_s[name] = now_s()
            ago_s = 0.0 if is_live else now_s() - min(self._read_s.values())
            self._freshness.heard(is_live=is_live, ago_s=ago_s)
            self._mirror.put(name, msgspec.structs.replace(listing, index=0))
            self._denied_s = 0.0
            if self._is_gentle:
                # The next stream must not start at a lower index than this list has.
                self._min_index = max(self._min_index, listing.index)
                self._mirror.restart()
            self._show({name})
            self._confirm([name])

    def _confirm(self, names: Collection[str], age_s: float = 0.0) -> None:
        """Record that these services' lists are current, according to a replica.

        Their views then no longer count as loaded from disk, and the disk cache may
        save the lists.
        """
        for name in [name for name in self._saved_s if name in names]:
            del self._saved_s[name]
            for view in self._views[name]:
                view.saved_s = None
        self._disk.confirm(names, age_s)

    def _hold(self, name: str) -> None:
        """Keep showing a service's old instances for a while after a data loss.

        This is called when polling finds that the cluster has restarted empty. The
        cluster's new list may then still lack instances that are running.
        """
        if self._mirror.hold(name, now_s()):
            self._handle_new_cluster()

    def _show(self, names: Iterable[str]) -> None:
        for name in names:
            views = self._views.get(name)
            if views:
                self.on_news([name])
                routing = self._mirror.routing(name)
                entries = routing.entries if routing else self._mirror.entries(name)
                instances = listed_in(entries)
                half_open = self._mirror.half_open(name)
                defaults = self._mirror.defaults[name]
                policy = routing.policy if routing else None
                vacated = routing.vacated if routing else frozenset()
                self._disk.show(SavedList(name, entries, policy, vacated, defaults))
                for view in tuple(views):
                    if len(half_open) != len(view.half_open):
                        view.half_open_s = time.monotonic()
                    view.half_open = half_open
                    view.update(instances, routing, entries, defaults)

    def _release(self) -> None:
        self._show(self._mirror.release(now_s()))
