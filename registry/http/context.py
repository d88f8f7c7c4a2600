"""The shared objects and helpers that the server needs to handle a request."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property, partial

from registry.config.settings import Config
from registry.diagnosis.new_cluster import NewCluster
from registry.diagnosis.refusals import Refusals
from registry.discovery.reads import PLAIN, Consistency, Discovery, Provenance
from registry.discovery.registration.registrar import Registrar
from registry.discovery.registration.short_ids import ShortIds
from registry.errors import BodyTooLarge
from registry.http.access.admission import Admission
from registry.http.access.audit import Audit
from registry.http.access.gate import Gate
from registry.http.access.judged import judge_again
from registry.http.connections.lifetimes import Lifetimes
from registry.http.connections.request_queue import SHARES, Priority, RequestQueues
from registry.http.connections.turn_queue import Share
from registry.http.problems import MAX_BODY_BYTES, MAX_EXPLAINED_BYTES
from registry.http.reading import parse
from registry.http.reading.large_bodies import LargeBodies
from registry.http.refusal_log import RefusalLog
from registry.http.request import ConnectionPeer, PlainRequest, Request
from registry.http.watchers import Watchers
from registry.ports import AllMembers, Operated
from registry.replication.context import ReplicaContext
from registry.routing.callers.lookups import Lookups
from registry.telemetry.metrics import Metrics

# How long a read of the key-value store waits for a leader if this replica is
# partitioned, which means that it has not heard from the leader for longer than the
# normal request deadline.
#
# The wait is short because of `consul lock`, which kills its child process only after
# four failed reads. If each read took the normal deadline, the session that holds the
# lock could expire before the fourth failure. The wait is not zero, because Patroni
# would then retry in a tight loop.
PARTITIONED_WAIT_S = 1.0


@dataclass(frozen=True, kw_only=True)
class ServerContext(ReplicaContext):
    """The base class of the handlers' ``Context`` (`registry/protocols/`).

    A handler calls ``reach`` before it reads ``catalog``: this replica may be behind.
    """

    config: Config
    metrics: Metrics
    discovery: Discovery
    registrar: Registrar
    consensus: Operated
    gate: Gate
    refusals: Refusals
    body_within_s: float = 10.0
    # How long the fast path waits for a request's body. Many clients send the body
    # separately from the headers.
    body_follows_s: float = 0.1
    # The idle timeout of a connection. It is longer than that of proxies (usually 60
    # s), so that the proxy is the side that closes.
    keep_alive_s: float = 75.0
    shares: Mapping[Priority, Share] = field(default_factory=lambda: SHARES)

    @property
    def node_id(self) -> str:
        """The name of this replica."""
        return self.config.cluster.node_id

    @property
    def members(self) -> AllMembers:
        """Queries all replicas, so that this one can respond for the whole cluster."""
        return self.consensus

    @cached_property
    def admission(self) -> Admission:
        """Admits new requests and streams."""
        return Admission(self.gate, self, self.consensus)

    @cached_property
    def audit(self) -> Audit:
        """Records the changes and refusals of all protocols."""
        return Audit(self.clock)

    @cached_property
    def queues(self) -> RequestQueues:
        """Where requests wait under overload."""
        return RequestQueues(self.shares, self.clock, self.metrics)

    @cached_property
    def watchers(self) -> Watchers:
        """The clients that wait for changes."""
        return Watchers(self.queues[Priority.WATCH])

    @cached_property
    def lifetimes(self) -> Lifetimes:
        """Ends old connections."""
        return Lifetimes(self.view, self.metrics, self.overload, self.clock.now_s)

    @cached_property
    def large_bodies(self) -> LargeBodies:
        """Tracks large request bodies while they are read or await their commit."""
        return LargeBodies()

    @cached_property
    def lookups(self) -> Lookups:
        """Records which callers look up which services."""
        return Lookups(self.catalog)

    @cached_property
    def new_cluster(self) -> NewCluster:
        """Records clients that still hold state from a different cluster."""
        return NewCluster(self, self.refusals.troubles)

    @cached_property
    def short_ids(self) -> ShortIds:
        """Finds registrations by their short ids."""
        return ShortIds(self)

    @cached_property
    def refusal_log(self) -> RefusalLog:
        """Records refused writes and warnings."""
        return RefusalLog(self.refusals, self.new_cluster, self.metrics, self.clock)

    def note_unauthenticated(
        self,
        caller: ConnectionPeer,
        token: str | None,
        renewed: Mapping[str, str] | None,
    ) -> None:
        """Count a request that was refused because its token is no longer valid.

        ``renewed`` holds the path parameters if the request may be a heartbeat.
        """
        if (former := self.gate.former(caller, token)) is not None:
            self.refusals.tokens.note(former, caller.address, self.clock.now_s())
            if renewed:
                at_ms = self.clock.wall_ms()
                self.refusals.tokens.note_heartbeat(former, renewed, at_ms)

    def deadline_s(self) -> float:
        """Return the deadline for work that begins now, other than reading a body."""
        return self.clock.now_s() + self.config.request_deadline_seconds

    def keys_deadline_s(self) -> float:
        """Return the deadline for a key-value request that waits for a leader.

        This is normally the same as ``deadline_s``. But if the leader has already been
        silent for longer than that wait, the request gets at most PARTITIONED_WAIT_S.
        """
        wait_s = self.config.request_deadline_seconds
        if (self.view().contact_age_s or 0.0) > wait_s:
            wait_s = min(wait_s, PARTITIONED_WAIT_S)
        return self.clock.now_s() + wait_s

    async def reach(self, wanted: Consistency = PLAIN) -> Provenance:
        """Wait until this replica may answer a read; see ``Discovery.reach``.

        Invariant I10 in docs/internals/architecture.md defines when it may answer.
        """
        return await self.discovery.reach(wanted, deadline_s=self.deadline_s())

    async def read_body(self, request: Request) -> bytes:
        """Read the whole body. Raises like ``parse.read_body`` and ``judge_again``."""
        if isinstance(request, PlainRequest):
            body = request[parse.BODY] = request.sent.body
            return body
        body = await parse.read_body(request, within_s=self.body_within_s)
        judge_again(request)
        return body

    async def read_explained_body(self, request: Request) -> bytes:
        """Read an optional body that may hold a long text, such as a stack trace."""
        if not request.body_exists:
            return b""
        if isinstance(request, PlainRequest) or (
            (request.content_length or MAX_BODY_BYTES) < MAX_BODY_BYTES
        ):
            return await self.read_body(request)
        rule = f"this body may have at most {MAX_EXPLAINED_BYTES} bytes"
        return await self.read_large_body(request, MAX_EXPLAINED_BYTES, rule)

    async def read_large_body(
        self, request: Request, max_bytes: int, too_large: str
    ) -> bytes:
        """Read a body of up to ``max_bytes``. ``too_large`` is the error's text."""
        if not isinstance(request, PlainRequest):
            request = request.clone(client_max_size=max_bytes)
        try:
            return await self.read_body(request)
        except BodyTooLarge as error:
            raise BodyTooLarge(too_large) from error

    async def read_values(
        self, request: Request, max_bytes: int, too_large: str
    ) -> bytes:
        """Read a large body that holds values for the key-value store.

        Such a body stays in memory until its write is committed, which may take long.
        So, unlike ``read_large_body``, this also raises Overloaded if too many of these
        bodies are in memory already.
        """
        if isinstance(request, PlainRequest):
            return await self.read_body(request)
        read = partial(self.large_bodies.read, request, max_bytes, too_large)
        body = await parse.read_body(request, within_s=self.body_within_s, read=read)
        judge_again(request)
        return body
