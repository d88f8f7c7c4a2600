"""Answers a read again from bytes, until what it depends on changes.

    target, token and the like --> a read that was permitted --> its source's bytes

Many reads share the bytes of one source. Bytes are valid for one version of the source,
and for one period: a second in which the cluster and the contact with its leader stay
the same. A replica whose answers need a warning about their age (I10) has no period.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field
from time import perf_counter, time

import msgspec

from registry.cache import Cache
from registry.http.access.grants import Grant, RateLimit
from registry.http.answers import Headers, Source, is_unchanged, without_type
from registry.http.connections.turn_queue import TurnQueue
from registry.http.context import ServerContext
from registry.http.fast.encoding import Encoder
from registry.http.fast.routes import FastRoute
from registry.http.request import Asked, Head, Sent, seen_in

# How often to check whether the period has ended. Only these answers are timed.
CHECK_EVERY_S = 0.005
# Rendering uses the room of one answer in a turn for each such time that it takes.
ANSWER_S = 0.000_02
# A header that tells the time since the leader's last contact is off by less than this.
CONTACT_STEP_MS = 200
# The oldest entries are dropped first. Then their handler answers once more.
MAX_READS_BYTES = 32 * 1024 * 1024
MAX_ANSWERS_BYTES = 64 * 1024 * 1024
# What an entry costs in addition to its texts, about.
READ_BYTES, ANSWER_BYTES = 800, 1_700
# What each byte of a target costs in a source, about: it may name a thousand tags.
TARGET_COST = 10


@dataclass(slots=True)
class _Answer:
    # None: it was dropped.
    source: Source | None
    source_bytes: int
    period: object = None
    version: Hashable = None
    headers: Headers = ()
    etag: str | None = None
    data: bytes = b""
    # The reads that have noted a caller at this version.
    noted: set["_Read"] = field(default_factory=set)


class _Read(msgspec.Struct, gc=False, eq=False):
    answer: _Answer
    route: FastRoute
    rate_limit: RateLimit | None
    expires_s: float | None
    # The latencies leave out blocking queries.
    is_timed: bool
    # None: the client is no caller.
    asked: Asked | None
    # The names or addresses of the callers that were noted lately.
    noted: set[str]


class CachedAnswers:
    """Invariant: the tokens of ``_tokens`` have permitted each of ``_reads``."""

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

    def learn(
        self,
        sent: Sent,
        identity: str,
        route: FastRoute,
        source: Source,
        grant: Grant | None,
        is_timed: bool,
        asked: Asked | None = None,
    ) -> None:
        """Answer a read here from now on. The present tokens must have permitted it.

        ``identity`` is what the connection proves of its client.
        """
        if self._tokens is not self._gate.tokens:
            self._tokens = self._gate.tokens
            self._reads.clear()
        answer = self._answers.get(source.key)
        if answer is None:
            answer = _Answer(source, TARGET_COST * len(sent.target))
            self._answers.put(source.key, answer, answer.source_bytes)
        key = (sent.target, sent.head.variant, identity)
        if grant is None:
            read = _Read(answer, route, None, None, is_timed, asked, set())
        else:
            read = _Read(
                answer, route, grant.rate_limit, grant.expires_s, is_timed, asked, set()
            )
        self._reads.put(key, read, sum(map(len, key)))

    def answer(
        self, sent: Sent, identity: str, address: str, now_s: float, is_new: bool = True
    ) -> bytes | None:
        """Return the whole answer to a GET; None: its handler must answer.

        ``now_s`` is the event loop's time. Only a new request counts for a rate limit,
        and is noted as a look-up from ``address``.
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
        version = source.version()
        if (
            version is None
            or version != answer.version
            or answer.period is not self._period
        ) and not self._renew(answer, source, version):
            if limit is not None:
                limit.take_back()  # The guard will count it.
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
        return answer.data

    def _note(self, read: _Read, caller: str, head: Head, address: str) -> None:
        lookups = self._context.lookups
        if not read.noted:
            lookups.remember(read.answer.noted, read)
        lookups.remember(read.noted, caller)
        if read.asked is not None:
            services, way, _, token = read.asked
            address = address if head.origin is None else head.origin
            for seen in seen_in((services, way, head.said or "", token), address):
                lookups.note(*seen)

    def _renew(self, answer: _Answer, source: Source, version: Hashable) -> bool:
        began_s = self._now_s()
        try:
            reply = source.render()
        except Exception:  # A defect. The handler will meet it too, and log it.
            return False
        self._queue.room -= (self._now_s() - began_s) // ANSWER_S
        if reply is None or not isinstance(reply.body, bytes):
            return False
        data = self._encoder.head(200, reply.headers, len(reply.body)) + reply.body
        if len(data) != len(answer.data):
            self._answers.touch(source.key)  # Otherwise its growth could evict it.
            self._answers.resize(source.key, answer.source_bytes + len(data))
        if reply.headers != answer.headers:
            answer.headers, answer.etag = reply.headers, dict(reply.headers).get("ETag")
        if version != answer.version:
            while answer.noted:  # The same callers may get nothing now.
                answer.noted.pop().noted.clear()
        answer.period, answer.version, answer.data = self._period, version, data
        return True

    def _check(self, now_s: float) -> None:
        self._check_at_s = now_s + CHECK_EVERY_S
        context, view = self._context, self._context.view()
        if view.cluster_id != self._cluster_id:
            if self._cluster_id:
                self._reads.clear()  # The indexes in their targets mean nothing now.
            self._cluster_id = view.cluster_id
        seconds = (context.clock.wall_ms() // 1000, int(time()))
        contact = context.discovery.silent_ms() // CONTACT_STEP_MS
        period = (seconds, view.cluster_id, view.leader, contact)
        if not context.discovery.is_fresh():
            self._period = None
        elif period != self._period:
            self._period = period


def _empty(_key: Hashable, answer: _Answer) -> None:
    answer.source, answer.headers, answer.data = None, (), b""
