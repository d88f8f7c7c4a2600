"""Caches the bytes of a read's response, until the data behind it changes.

There are two caches. The first holds the read requests that were already authorized, by
their target (path and query), their token and the other headers that affect the
response. Each of these requests points to a response in the second cache:

    target, token, varying headers --> an authorized read --> the response's bytes

A handler makes its response cacheable by attaching a ``Source``, which can render the
response again, and has a version that changes with the data. Many reads can share one
source. Its response is rendered once for each version, and stored in parts. The date
and the headers about the last contact with the leader change with time, so they are
inserted when the response is sent. "Top" is the status line and the first headers:

    top | leader contact headers | other headers | date | body

A "period" is a span of at most one second in which the date and the leader contact
headers stay the same. The first responses of a period are also kept as one joined byte
string until the period ends, which saves work for a service that is read all the time.
A replica whose responses need a staleness warning (invariant I10) has no period, and
serves nothing from this cache.
"""

from collections.abc import Callable, Hashable
from time import perf_counter, time

import msgspec

from registry.http.access.gate import LOCAL
from registry.http.access.grants import Grant, RateLimit
from registry.http.answers import (
    Barrier,
    Headers,
    Reply,
    Source,
    is_unchanged,
    without_type,
)
from registry.http.connections.turn_queue import TurnQueue
from registry.http.context import ServerContext
from registry.http.fast.encoding import Encoder, lines_of
from registry.http.fast.routes import FastRoute
from registry.http.request import Asked, Head, Sent, seen_in
from registry.limits.budgets.cache import Cache

# How often ``_check`` runs. It tests whether the date or the leader contact headers
# have changed, which ends the current period (see the module's docstring). It also runs
# at the moment when they are expected to change. It does not run for each response,
# because it needs the view of the cluster, which is costly to build.
#
# Latencies are sampled at the same rate: a cached response is timed only if ``_check``
# ran for it.
CHECK_EVERY_S = 0.05
# The time that it takes to send one cached response. The fast path counts its budget in
# cached responses. So to charge the budget for rendering a response, we divide the
# rendering time by this value.
ANSWER_S = 0.000_02
# Responses have a header with the time since this replica last heard from the leader.
# That time is rounded down to a multiple of this step. If the leader is silent for too
# long, responses also need a staleness warning. The limit for that silence is a
# multiple of this step, too.
CONTACT_STEP_MS = 200
# The size limits of the two caches: the cache of read requests, and the cache of
# responses. A full cache evicts its oldest entries, and the next request for an evicted
# entry runs its handler again.
#
# A response's body counts in full, although the protocol that rendered it keeps the
# same bytes in a cache of its own. The reason is that our entry may outlive the
# protocol's entry.
MAX_READS_BYTES = 64 * 1024 * 1024
MAX_ANSWERS_BYTES = 256 * 1024 * 1024
# The caches get the full sizes above if the catalog has this many services or
# instances. With a smaller catalog, the caches shrink in proportion, down to the two
# shares below. Otherwise clients that send many different filters could fill the memory
# of a small replica with cached responses.
FULL_SERVICES, FULL_INSTANCES = 10_000, 50_000
LEAST_READS_SHARE, LEAST_ANSWERS_SHARE = 1 / 2, 1 / 4
# The approximate memory that one cached read request, and one cached response, take in
# addition to their strings.
READ_BYTES, ANSWER_BYTES = 800, 2_500
# A ``Source`` is estimated to take this many bytes of memory for each byte of the
# request's target (its path and query). This matters because a target can be long: it
# may name a thousand tags.
TARGET_COST = 10
# Some responses are also kept as one ready-to-send byte string until the current period
# ends (see the module's docstring). MAX_WHOLE_BYTES limits their total size. Each of
# them counts as WHOLE_BYTES larger than it is, which also limits their number. They are
# all freed when the period ends, and freeing very many would cause a latency spike.
MAX_WHOLE_BYTES, WHOLE_BYTES = 16 * 1024 * 1024, 16 * 1024
# A consistent read must first wait until this replica has caught up. That wait is
# called its barrier. This suffix is added to the cache key of such a read. So an
# ordinary call of ``answer`` cannot find the read, and only ``answer_after``, which
# runs after the wait, can.
_AFTER_BARRIER = "\0"


class _Answer(msgspec.Struct, gc=False, eq=False):
    # None once the entry has been evicted.
    source: Source | None
    source_bytes: int
    # The cached reads that have recorded a caller's lookup since ``version`` last
    # changed. When the version changes again, these reads must forget their callers;
    # see ``_begin``.
    noted: set[_Read]
    # The version of the rendered parts below; None if they are not valid.
    version: Hashable = None
    headers: Headers = ()
    etag: str | None = None
    top: bytes = b""
    rest: bytes = b""
    # The response's body. It stays empty if the body changes with the time, because
    # ``Source.body_at`` then supplies the body.
    body: bytes = b""
    body_bytes: int = 0
    # The whole response as one byte string, if it is kept for the current period (see
    # the module's docstring). Otherwise empty.
    whole: bytes = b""


class _Read(msgspec.Struct, gc=False, eq=False):
    answer: _Answer
    route: FastRoute
    rate_limit: RateLimit | None
    expires_s: float | None
    # False for blocking queries, which the latency metrics leave out.
    is_timed: bool
    # The lookup to record. None if the client is only an observer.
    asked: Asked | None
    # The names or addresses of the callers whose lookups were recorded recently.
    noted: set[str]
    barrier: Barrier | None = None
    entry_ids: tuple[str, ...] = ()
    token_name: str = ""


class CachedAnswers:
    """Answers repeated GET requests from a cache, without handler or guard.

    Invariant: every entry in ``_reads`` was authorized while the set of tokens in
    ``_tokens`` was in force.
    """

    def __init__(
        self, context: ServerContext, encoder: Encoder, queue: TurnQueue
    ) -> None:
        self._queue = queue
        self._now_s = context.pacer.now_s
        self._context = context
        self._gate = context.gate
        self._tokens = context.gate.tokens
        self._encoder = encoder
        self._reads: Cache[tuple[str, str, str], _Read] = Cache(
            MAX_READS_BYTES, overhead=READ_BYTES
        )
        self._answers = Cache(MAX_ANSWERS_BYTES, overhead=ANSWER_BYTES, on_drop=_empty)
        self._period: tuple[object, ...] | None = None
        self._check_at_s = 0.0
        self._cluster_id = ""
        self._schema = context.catalog.rules.schema
        # These fields are reset for each period (see the module's docstring).
        self._second = 0
        self._ending = b""
        self._contacts: dict[Callable[[], Headers] | None, bytes] = {}
        self._kept_whole: list[_Answer] = []
        self._room_bytes = 0

    def learn(
        self,
        sent: Sent,
        identity: str,
        route: FastRoute,
        reply: Reply,
        grant: Grant | None,
        is_timed: bool,
        asked: Asked | None = None,
    ) -> None:
        """Cache a read request and its response, so that ``answer`` can repeat it.

        The request must have been authorized with the current set of tokens.
        ``identity`` describes how the connection itself authenticates the client, such
        as by a certificate. ``reply`` is the handler's response. It is cached only if
        it has a ``Source``.
        """
        source, body = reply.source, reply.body
        if source is None or not isinstance(body, bytes):
            return
        if self._tokens is not self._gate.tokens:
            self._tokens = self._gate.tokens
            self._reads.clear()
        self._follow_catalog_size()
        answer = self._answers.get(source.key)
        if answer is None:
            answer = _Answer(source, TARGET_COST * len(sent.target), set())
            self._answers.put(source.key, answer, answer.source_bytes + len(body))
        else:
            answer.source = source  # The former source may no longer be valid.
            if len(body) > answer.body_bytes:
                self._resize(answer, source, len(body))
        # A read with a barrier first waits for this replica to catch up. Do not time
        # such a read, since its latency would include that wait.
        if source.barrier is not None:
            identity, is_timed = identity + _AFTER_BARRIER, False
        key = (sent.target, sent.head.variant, identity)
        if grant is None:
            read = _Read(answer, route, None, None, is_timed, asked, set())
        else:
            read = _Read(
                answer, route, grant.rate_limit, grant.expires_s, is_timed, asked, set()
            )
            read.entry_ids = grant.entry_ids
            read.token_name = "" if grant is LOCAL else grant.name
        read.barrier = source.barrier
        self._reads.put(key, read, sum(map(len, key)))

    def user(self, sent: Sent, identity: str, address: str) -> str:
        """Return the user of a read that was just answered from this cache.

        As in ``guard.user_of``, the user is the name of the client's token, or else the
        client's address.
        """
        target, variant, reads = sent.target, sent.head.variant, self._reads
        read = reads.get((target, variant, identity)) or reads.get(
            (target, variant, identity + _AFTER_BARRIER)
        )
        return (read and read.token_name) or sent.head.origin or address

    def barrier_of(self, sent: Sent, identity: str) -> Barrier | None:
        """Return the barrier of a cached GET, or None if it has none.

        The barrier makes a consistent read wait until this replica has caught up. After
        that wait, call ``answer_after``.
        """
        key = (sent.target, sent.head.variant, identity + _AFTER_BARRIER)
        read = self._reads.get(key)
        is_valid = self._tokens is self._gate.tokens
        return read.barrier if read is not None and is_valid else None

    def answer_after(
        self, sent: Sent, identity: str, address: str, now_s: float
    ) -> bytes | None:
        """Return the cached response to a consistent read, as ``answer`` does.

        The read must already have waited for the result of ``barrier_of``.
        """
        return self.answer(sent, identity + _AFTER_BARRIER, address, now_s)

    def answer(
        self, sent: Sent, identity: str, address: str, now_s: float, is_new: bool = True
    ) -> bytes | None:
        """Return the cached response to a GET, or None if the handler must run.

        ``now_s`` is the event loop's time. ``is_new`` is False for a blocking query
        that was woken. Only a new request counts towards a rate limit, and is recorded
        as a lookup from ``address``.
        """
        head = sent.head
        read = self._reads.get((sent.target, head.variant, identity))
        if read is None or self._tokens is not self._gate.tokens:
            return None
        if now_s >= self._check_at_s:
            self._check(now_s)
            began_s = perf_counter()
            data = self.answer(sent, identity, address, now_s, is_new)
            read.route.hit_s = perf_counter() - began_s
            return data
        if read.expires_s is not None and self._gate.wall_s() >= read.expires_s:
            return None
        answer, limit = read.answer, read.rate_limit if is_new else None
        source = answer.source
        if source is None or self._period is None:
            return None
        if limit is not None and limit.wait_s(self._context.clock.now_s()):
            return None
        version, data = source.version(), answer.whole
        if not data or version != answer.version:
            data = self._assemble(answer, source, version)
            if not data:
                if limit is not None:
                    # The handler must run, and the guard will then count this request
                    # towards the rate limit. So undo our own count.
                    limit.take_back()
                return None
        caller = address if head.known_as is None else head.known_as
        if caller not in read.noted and is_new:
            self._note(read, caller, head, address)
        if head.condition is not None and is_unchanged(head.condition, answer.etag):
            read.route.statuses[304] += 1
            read.route.latencies.observe(read.route.hit_s, read.is_timed)
            return self._encoder.head(304, without_type(answer.headers), 0)
        if read.is_timed:
            read.route.hits += 1
        else:
            read.route.statuses[200] += 1
        return data

    def _follow_catalog_size(self) -> None:
        catalog = self._context.catalog
        share = max(
            catalog.instances.service_count / FULL_SERVICES,
            catalog.instances.count / FULL_INSTANCES,
        )
        for cache, max_bytes, least in (
            (self._reads, MAX_READS_BYTES, LEAST_READS_SHARE),
            (self._answers, MAX_ANSWERS_BYTES, LEAST_ANSWERS_SHARE),
        ):
            cache.max_size = int(max_bytes * min(1, max(least, share)))

    def _note(self, read: _Read, caller: str, head: Head, address: str) -> None:
        lookups = self._context.lookups
        # ``read.noted`` holds the callers that were recorded recently, and is emptied
        # every few seconds. If it is empty, this is the first cache hit for ``read``
        # since then.
        if not read.noted:
            self._gate.used.add(read.entry_ids)
            lookups.remember(read.answer.noted, read)
        lookups.remember(read.noted, caller)
        if read.asked is not None:
            services, way, _, token = read.asked
            address = address if head.origin is None else head.origin
            for seen in seen_in((services, way, head.said or "", token), address):
                lookups.note(*seen)

    def _assemble(self, answer: _Answer, source: Source, version: Hashable) -> bytes:
        """Return the whole current response, or b"" if the handler must run."""
        began_s = self._now_s()
        try:
            if version is None:
                return self._render_once(answer, source)
            body: bytes | None = answer.body
            if version != answer.version:
                body = self._render(answer, source, version)
            elif source.body_at is not None:
                body = source.body_at(self._second)
                if body is not None and len(body) != answer.body_bytes:
                    body = self._render(answer, source, version)
            if body is None:
                return b""
            if (contact := self._contacts.get(source.contact)) is None:
                contact = lines_of(source.contact()) if source.contact else b""
                self._contacts[source.contact] = contact
        except Exception:  # A bug. The handler will hit it too, and log it.
            return b""
        finally:
            self._queue.room -= (self._now_s() - began_s) // ANSWER_S
        data = b"".join((answer.top, contact, answer.rest, self._ending, body))
        if self._room_bytes > 0:
            self._room_bytes -= WHOLE_BYTES + len(data)
            self._kept_whole.append(answer)
            answer.whole = data
        return data

    def _render_once(self, answer: _Answer, source: Source) -> bytes:
        """Render a response that is valid only for this request."""
        reply = source.render()
        if reply is None or not isinstance(reply.body, bytes):
            return b""
        self._begin(answer, None, reply.headers)
        return self._encoder.head(200, reply.headers, len(reply.body)) + reply.body

    def _render(
        self, answer: _Answer, source: Source, version: Hashable
    ) -> bytes | None:
        """Render and cache the response's parts for ``version``; return the body."""
        reply = source.render()
        if reply is None or not isinstance(body := reply.body, bytes):
            return None
        top, rest = self._encoder.beginning(200, reply.headers, len(body)), b""
        if source.contact is not None:
            names = dict(source.contact())
            contact = lines_of(tuple([h for h in reply.headers if h[0] in names]))
            top, rest = top.split(contact)
        self._begin(answer, version, reply.headers)
        answer.top, answer.rest = top, rest
        answer.body = body if source.body_at is None else b""
        if len(body) != answer.body_bytes:
            answer.body_bytes = len(body)
            self._resize(answer, source, len(body))
        return body

    def _begin(self, answer: _Answer, version: Hashable, headers: Headers) -> None:
        if headers != answer.headers:
            answer.headers, answer.etag = headers, dict(headers).get("ETag")
        if version != answer.version:
            # A caller's repeated lookups are normally not recorded again. But in the
            # new version, the service may have no instances left, and a lookup that
            # finds none must be noticed. So forget which callers were recorded.
            while answer.noted:
                answer.noted.pop().noted.clear()
        answer.version, answer.whole = version, b""

    def _resize(self, answer: _Answer, source: Source, body_bytes: int) -> None:
        # Mark the entry as newest. Otherwise its own growth could evict it.
        self._answers.touch(source.key)
        self._answers.resize(source.key, answer.source_bytes + body_bytes)

    def _check(self, now_s: float) -> None:
        context, view = self._context, self._context.view()
        schema = context.catalog.rules.schema
        if view.cluster_id != self._cluster_id or schema != self._schema:
            if self._cluster_id not in ("", view.cluster_id):
                # The log indexes in the cached URLs belong to the former cluster.
                self._reads.clear()
            for answer in self._answers.values():
                answer.version, answer.whole = None, b""
            self._cluster_id, self._schema = view.cluster_id, schema
        second, past_ms = divmod(context.clock.wall_ms(), 1000)
        contact, silent_ms = divmod(context.discovery.silent_ms(), CONTACT_STEP_MS)
        left_s = min(1000 - past_ms, CONTACT_STEP_MS - silent_ms) / 1000
        self._check_at_s = now_s + min(CHECK_EVERY_S, left_s)
        period = (second, int(time()), view.leader, contact)
        if not context.discovery.is_fresh():
            self._period = None
        elif period != self._period:
            self._period, self._second = period, second
            self._ending, self._contacts = self._encoder.ending(), {}
            for answer in self._kept_whole:
                answer.whole = b""
            self._kept_whole, self._room_bytes = [], MAX_WHOLE_BYTES


def _empty(_key: Hashable, answer: _Answer) -> None:
    answer.source, answer.headers = None, ()
    answer.top = answer.rest = answer.body = answer.whole = b""
