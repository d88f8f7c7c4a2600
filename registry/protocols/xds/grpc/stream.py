"""One stream of a client: takes its requests, looks resources up, and responds."""

import asyncio
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from math import ceil, inf
from typing import Any, Protocol

import structlog
from envoy.service.discovery.v3.discovery_pb2 import (
    DeltaDiscoveryRequest,
    DiscoveryRequest,
)
from google.protobuf.message import DecodeError

from registry.errors import (
    BadRequest,
    BodyTimeout,
    KeysMissing,
    NotCaughtUp,
    NotPermitted,
    RegistryError,
    TooManyRequests,
    TooManyWatchers,
    Unauthenticated,
)
from registry.http.access.gate import LOCAL
from registry.http.access.grants import EVERY, Grant, Permission
from registry.http.fillers import Filler
from registry.http.request import ConnectionPeer
from registry.limits.budgets.holdings import Holdings
from registry.protocols.frontend import Context
from registry.protocols.xds import resources
from registry.protocols.xds.endpoints import without_endpoints
from registry.protocols.xds.grpc import ejection_lease
from registry.protocols.xds.grpc.conversation import Conversation
from registry.protocols.xds.grpc.encoding import Encoded, Encoder, response_bytes
from registry.protocols.xds.grpc.pool import NAME_BYTES, Pool
from registry.protocols.xds.grpc.subscription import Subscription
from registry.protocols.xds.grpc.transitions import Transitions
from registry.protocols.xds.rejections import Rejections
from registry.protocols.xds.resource_cache import ResourceCache
from registry.protocols.xds.resources import (
    ALL_ROUTES,
    ANY_CALLER,
    OPT_IN_KEY,
    REMOTE_SERVICES_KEY,
    SERVICES_KEY,
    STABLE_NAMES_KEY,
    Client,
    Listing,
    Resource,
    ResourceType,
)
from registry.protocols.xds.subsets import is_cluster_name
from registry.replication.readiness import answer_age_ms
from registry.routing.callers.lookups import WATCH, Seen, said_name
from registry.state.catalog.outages.callers import EVERYTHING

_KINDS = {kind.value: kind for kind in ResourceType}
_INDEX = re.compile(r"[0-9]{1,20}")
_MAX_UNKNOWN_TYPES = 32
_SHOWN_CHARS = 200
# A response above this size counts towards the stream's memory until the client has
# read it.
_SMALL_RESPONSE_BYTES = 16 * 1024
# The registry records which services each client looks up. For one request, we record
# at most this many services at once. A periodic task records the stream's other
# services within seconds.
_NOTED_AT_ONCE = 100
# A stream is authenticated again at this interval, so that its token counts as in use.
ADMIT_EVERY_S = 600.0
PARTITIONED = "this replica has lost its leader; ask another one"

# The type of a function that takes a stream and a user, and counts the stream towards
# that user's share of the limits. It raises TooManyWatchers if the stream does not fit.
Claim = Callable[[Any, str], None]

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Bounds:
    streams: int = 10_000
    # The most resource names in one request, and the most of one type that a stream may
    # subscribe to. A wildcard counts as one name.
    names: int = 20_000
    # The most resource names that all streams track together, including the names
    # covered by wildcards.
    names_in_all: int = 2_000_000
    # The total size of the access log messages that may be processed at one time.
    log_bytes: int = 8 * 1024**2
    first_request_s: float = 10.0
    # The time that a client has to ACK or NACK a response. It is long because Envoy
    # ACKs clusters only after it has finished warming them.
    answer_s: float = 60.0
    # How long we delay a response while waiting for a request that must come first,
    # such as a reconnected client's request for endpoints. The wait is limited because
    # the client may never send that request.
    expected_request_s: float = 5.0
    # If this replica has not heard from a leader for this long, it sends its clients to
    # other replicas.
    silence_s: float = 15.0
    # To send its clients away, the replica closes its port for `closed_s`. gRPC clients
    # reconnect within 1.2 s, so they find the port closed and try another replica. The
    # replica then opens the port for `open_s`, and repeats this cycle. ``discovery``
    # explains why the port cannot stay closed.
    closed_s: float = 3.0
    open_s: float = 12.0
    # How often timeouts and tokens are checked.
    check_every_s: float = 0.5


class Wire(Protocol):
    """The transport of a stream."""

    async def read(self) -> object:
        """Return the next request as bytes.

        Any other value means the end of the stream.
        """

    async def write(self, message: bytes) -> None: ...


@dataclass(frozen=True, slots=True)
class Call:
    """What is known of a stream before its first request."""

    method: str
    is_delta: bool
    # None for ADS, where each request names its type.
    kind: ResourceType | None
    caller: ConnectionPeer
    # The client's address and port.
    peer: str
    authorization: str = field(repr=False)


class Shared:
    """The objects that all streams of a replica share."""

    def __init__(
        self,
        context: Context,
        cache: ResourceCache,
        rejections: Rejections,
        bounds: Bounds,
        pool: Pool,
    ) -> None:
        self.context = context
        self.cache = cache
        self.rejections = rejections
        self.bounds = bounds
        self.pool = pool
        self.lane = cache.lane
        self.encoder = Encoder(self.lane)
        self.responses: Counter[ResourceType] = Counter()
        self.names: Holdings[Stream] = Holdings()
        self.unknown_types: set[str] = set()
        self._listed: dict[
            tuple[ResourceType, Listing], tuple[Sequence[str], frozenset[str]]
        ] = {}

    async def listed(
        self, kind: ResourceType, client: Client, caller: resources.ClientContext
    ) -> frozenset[str]:
        """Return the names that a wildcard covers. All streams share this set."""
        names = await self.cache.names(kind, client, caller)
        key = (kind, self.cache.listing_for(client, caller))
        if key not in self._listed or self._listed[key][0] is not names:
            self._listed[key] = (names, frozenset(names))
        return self._listed[key][1]

    def is_partitioned(self) -> bool:
        """True if this replica has had no contact with a leader for too long."""
        return self.context.view().age_s > self.bounds.silence_s


class Access:
    """The identity of one stream's client, and the services that it may use.

    Each refusal is written to the audit log.
    """

    def __init__(self, context: Context, call: Call, authorization: str) -> None:
        self._gate = context.gate
        self._audit = context.audit
        self._note_unauthenticated = context.note_unauthenticated
        self._caller = call.caller
        self._method = call.method
        self._authorization = authorization
        self._tokens = context.gate.tokens
        self._grant: Grant | None = None
        self._until_s = 0.0

    @classmethod
    async def admitted(cls, shared: Shared, call: Call, node: Any) -> Access:
        """Authenticate a stream, using its first message. Raises RegistryError."""
        token = node.metadata.fields.get("token")
        authorization = call.authorization or (token and token.string_value) or ""
        access = cls(shared.context, call, authorization)
        admission, admit = shared.context.admission, shared.context.gate.admit
        # Ignore errors here: `access.admit` below raises and logs the same error.
        with suppress(Unauthenticated, KeysMissing):
            await admission.admit(admit, call.caller, authorization, is_read=True)
        access.admit()
        access.count(shared.context.clock.now_s())
        return access

    @property
    def is_outdated(self) -> bool:
        """True if the client must be authenticated again."""
        gate = self._gate
        return gate.tokens is not self._tokens or gate.wall_s() >= self._until_s

    @property
    def token_name(self) -> str:
        return "" if self._grant is None or self._grant is LOCAL else self._grant.name

    @property
    def user(self) -> str:
        """The user to whom this stream is charged in the shared limits."""
        return self.token_name or self._caller.address

    def admit(self) -> bool:
        """Authenticate again. Return True if the permissions have changed.

        Raises like ``Gate.admit``.
        """
        self._tokens, former = self._gate.tokens, self._grant
        try:
            self._grant = self._gate.admit(self._caller, self._authorization or None)
        except RegistryError as error:
            self._refuse(error.code, client=error.client)
            if isinstance(error, Unauthenticated):
                self._note_unauthenticated(self._caller, self._authorization, None)
            raise
        expires_s = self._grant.expires_s if self._grant else None
        self._until_s = min(expires_s or inf, self._gate.wall_s() + ADMIT_EVERY_S)
        return _permissions(former) != _permissions(self._grant)

    def count(self, now_s: float) -> None:
        """Charge the stream to its token's rate limit. Raises TooManyRequests.

        The stream counts as one request.
        """
        grant = self._grant
        if grant is None or (limit := grant.rate_limit) is None:
            return
        if wait_s := limit.wait_s(now_s):
            self._refuse(TooManyRequests.code)
            raise TooManyRequests(
                f"{grant.name} may send {limit.per_second:g} requests per second",
                retry_after_s=ceil(wait_s),
            )

    def allows(
        self, service: str, permission: Permission = Permission.DISCOVER
    ) -> bool:
        return self._grant is None or self._grant.allows(permission, service)

    def refuse(self, service: str) -> None:
        """Note that the client has asked for a service that it may not discover."""
        self._refuse(NotPermitted.code, service)

    def _refuse(self, code: str, service: str = "", client: str = "") -> None:
        client = client if self._grant is None else self._grant.name
        self._audit.refused_call(
            self._caller.address, self._method, client, code, service
        )


def _permissions(grant: Grant | None) -> object:
    return grant and (grant.is_admin, grant.services.get(Permission.DISCOVER))


def _is_set(node: Any, key: str) -> bool:
    value = node.metadata.fields.get(key)
    return bool(value and value.bool_value)


class Stream:
    """One discovery stream.

    All reading and writing happens in ``run``. The other public methods only record
    what has changed, and wake ``run``.
    """

    def __init__(self, shared: Shared, call: Call, wire: Wire, claim: Claim) -> None:
        self._shared = shared
        self._claim = claim
        self._call = call
        self._wire = wire
        self._conversation: Conversation[Encoded] = Conversation(is_delta=call.is_delta)
        self._transitions = Transitions(
            self._conversation, shared.bounds.expected_request_s
        )
        self._wake = asyncio.Event()
        self._began_s = shared.context.clock.now_s()
        # The following fields are set from the stream's first request.
        self._access: Access | None = None
        self._client = Client.ENVOY
        self._caller = ANY_CALLER
        self._only: frozenset[str] = frozenset()
        self._node_id = ""
        self._said: str | None = None
        # For each resource type, `_sent_s` has the time at which the unacknowledged
        # response was sent, and `_versions` has the version that was sent last.
        self._sent_s: dict[ResourceType, float] = {}
        self._versions: dict[ResourceType, str] = {}
        # For each resource type, this maps a resource's name to the service that it
        # belongs to, such as `shop/0` to `shop`. Resources that have the same name as
        # their service are left out.
        self._services: dict[ResourceType, dict[str, str]] = {
            kind: {} for kind in ResourceType
        }
        self._names = 0
        # The clusters whose endpoints the client may already have, from this stream or
        # an earlier one.
        self._kept: set[str] = set()
        # For each route configuration that the client got on an earlier stream: the
        # catalog index at which the configuration was sent.
        self._earlier_routes: dict[str, int] = {}
        # The state of the lease that suspends Envoy's own ejections; see
        # ``ejection_lease``. We renew the lease only after Envoy has asked for it.
        # Envoy's ACK of the previous renewal counts as asking.
        self._wants_lease, self._lease_due_s = False, -inf

    def touch(self, services: AbstractSet[str]) -> None:
        """Mark services as possibly changed.

        If ``services`` contains ``EVERY``, the set of all services may have changed.
        """
        for kind, subscription in self._conversation.subscriptions.items():
            others = self._services[kind].items()
            subscription.touch(services)
            subscription.touch({name for name, its in others if its in services})
            if EVERY in services:
                subscription.needs_listing = subscription.is_wildcard
                # Look up all listeners again. A listener's name, such as `Shop` or
                # `shop:80`, may lead to a different service after services have been
                # added or removed.
                if kind is ResourceType.LISTENER:
                    subscription.touch_all()
            if subscription.is_stale:
                self._wake.set()

    def touch_all(self) -> None:
        for subscription in self._conversation.subscriptions.values():
            subscription.touch_all()
        self._wake.set()

    def lookups(self) -> Iterator[Seen]:
        """Yield a record for each service that the client watches.

        The registry uses these records to know the callers of each service. It is safe
        to await between two items.
        """
        access, said = self._access, self._said
        if access is None or said is None:
            return
        for name in self._called():
            if name == EVERYTHING or access.allows(name):
                yield (name, WATCH, said, access.token_name), self._call.caller.address

    def filler(self) -> Filler:
        """Return what `GET /limits` shows to identify this stream.

        That is one of the services that the client watches, or else the client's
        address.
        """
        name = next(self._called(), EVERYTHING)
        address = self._call.caller.address
        return ("address", address) if name == EVERYTHING else ("services", name)

    def _called(self) -> Iterator[str]:
        subscriptions = dict(self._conversation.subscriptions)
        clusters = subscriptions.get(ResourceType.CLUSTER)
        if clusters is None and self._conversation.is_returning:
            return  # A reconnected client may still subscribe to all clusters.
        if clusters is not None and clusters.is_wildcard:
            # A client that subscribes to all clusters counts as calling all services. A
            # gateway is the exception: it names its services (``_only``), and its
            # subscriptions to routes show which services it calls.
            if not self._only:
                yield EVERYTHING
            # A client with a wildcard for clusters asks for the endpoints of every
            # cluster, so its endpoint subscriptions do not show which services it
            # calls.
            subscriptions.pop(ResourceType.ENDPOINTS, None)
        for kind, subscription in subscriptions.items():
            yield from self._shared.cache.called(kind, list(subscription.names))

    def check(self, now_s: float) -> None:
        """Handle expired timeouts. Raise a RegistryError if the stream must end."""
        bounds, age_s = self._shared.bounds, now_s - self._began_s
        if self._access is None:
            if age_s > bounds.first_request_s:
                raise BodyTimeout(f"no request within {bounds.first_request_s:g} s")
            return
        if now_s - min(self._sent_s.values(), default=now_s) > bounds.answer_s:
            raise BodyTimeout(f"no ACK or NACK within {bounds.answer_s:g} s")
        self._judge_again()
        if self._conversation.is_returning and age_s > bounds.expected_request_s:
            self._conversation.is_returning = False
            self._wake.set()
        if self._transitions or self._is_lease_due(now_s):
            self._wake.set()

    def _is_lease_due(self, now_s: float) -> bool:
        return self._wants_lease and now_s >= self._lease_due_s

    def _judge_again(self) -> bool:
        """Authenticate the client again if needed; True if its permissions changed.

        Raises the same errors as ``Gate.admit``.
        """
        if self._access and self._access.is_outdated and self._access.admit():
            self.touch_all()
            return True
        return False

    async def run(self) -> None:
        """Serve until the client ends the stream. Raises RegistryError."""
        reading = self._read()
        try:
            while True:
                await self._wake.wait()
                await self._shared.lane.pause()
                self._wake.clear()
                if reading.done():
                    message = reading.result()
                    if not isinstance(message, bytes):
                        return
                    await self._take(message)
                    reading = self._read()
                await self._renew_lease()
                await self._respond()
        finally:
            self._shared.names.remove(self)
            if not reading.cancel() and not reading.cancelled():
                reading.exception()  # Retrieve the exception, or asyncio would log it.

    def _read(self) -> asyncio.Task[object]:
        reading = asyncio.create_task(self._wire.read())
        reading.add_done_callback(lambda _: self._wake.set())
        return reading

    # Requests.

    async def _take(self, message: bytes) -> None:
        is_delta = self._call.is_delta
        kind_of_request = DeltaDiscoveryRequest if is_delta else DiscoveryRequest
        try:
            request = kind_of_request.FromString(message)
        except DecodeError:
            raise BadRequest(f"this is no {kind_of_request.__name__}") from None
        if self._access is None:
            await self._greet(request.node)
        if is_delta and request.type_url == ejection_lease.TYPE_URL:
            self._wants_lease = True
            return
        has_state = (
            request.initial_resource_versions if is_delta else request.version_info
        )
        kind = self._kind_of(request.type_url)
        if kind is None:
            return
        is_first = kind not in self._conversation.subscriptions
        # If this replica may be behind, refuse a client that already has resources,
        # because those may be newer than ours. A client without resources gets our last
        # known state.
        if is_first and has_state and answer_age_ms(self._shared.context.view()):
            raise NotCaughtUp(PARTITIONED)
        subscription = self._conversation.of(kind)
        is_rejection = request.HasField("error_detail")
        if subscription.answer(request.response_nonce, is_rejection=is_rejection):
            del self._sent_s[kind]
            if is_rejection:
                self._shared.rejections.note(
                    self._node_id,
                    kind,
                    self._versions[kind],
                    request.error_detail.message,
                    "grpc",
                )
        self._take_names(kind, request, subscription)
        # Enforce the limit on tracked names now, because many streams may subscribe
        # before any of them looks up its resources.
        self._count_names()
        if is_first and has_state:
            self._resume(kind, has_state if is_delta else request.resource_names)
        if kind is ResourceType.ROUTE and not is_delta:
            self._note_earlier_routes(request, is_first=is_first)
        if kind is ResourceType.ENDPOINTS:
            self._kept = set(filter(subscription.wants, self._kept))
        others = self._services[kind].items()
        self._services[kind] = {n: its for n, its in others if subscription.wants(n)}
        if is_first:
            for seen in islice(self.lookups(), _NOTED_AT_ONCE):
                self._shared.context.lookups.note(*seen)

    def _resume(self, kind: ResourceType, names: Collection[str]) -> None:
        if kind is ResourceType.ENDPOINTS:
            self._kept.update(names)
        if self._client is Client.ENVOY and self._call.kind is None:
            self._conversation.resume(kind, names)

    def _note_earlier_routes(self, request: Any, *, is_first: bool) -> None:
        names, version = request.resource_names, request.version_info
        if is_first and _INDEX.fullmatch(version):
            self._earlier_routes = dict.fromkeys(names, int(version))
            self._versions[ResourceType.ROUTE] = version
        for name in self._earlier_routes.keys() - names:
            del self._earlier_routes[name]

    def _take_names(
        self, kind: ResourceType, request: Any, subscription: Subscription[Encoded]
    ) -> None:
        if not self._call.is_delta:
            self._bound(len(request.resource_names))
            subscription.replace_names(request.resource_names)
            return
        add, drop, versions = lists = (
            request.resource_names_subscribe,
            request.resource_names_unsubscribe,
            request.initial_resource_versions,
        )
        self._bound(max(map(len, lists)))
        # Ignore the client's versions of endpoints, and always resend the endpoints.
        # After a cluster has changed, Envoy needs the cluster's endpoints again even if
        # they are unchanged. Envoy's earlier stream may have ended right after such a
        # change.
        subscription.change_names(
            add, drop, {} if kind is ResourceType.ENDPOINTS else versions
        )
        self._bound(len(subscription.names))

    def _bound(self, names: int) -> None:
        if names > (limit := self._shared.bounds.names):
            raise TooManyWatchers(f"a stream may name {limit} resources of a type")

    async def _greet(self, node: Any) -> None:
        """Identify the client from the ``node`` in its first request.

        Later requests may omit ``node``.
        """
        self._access = await Access.admitted(self._shared, self._call, node)
        self._claim(self, self._access.user)
        self._client = Client.of(node.user_agent_name)
        if only := node.metadata.fields.get(SERVICES_KEY):
            self._bound(len(only.list_value.values))
            self._only = frozenset(name.string_value for name in only.list_value.values)
        self._caller = resources.ClientContext(
            zone=node.locality.zone[:_SHOWN_CHARS],
            wants_stable_names=_is_set(node, STABLE_NAMES_KEY),
            wants_remote_services=_is_set(node, REMOTE_SERVICES_KEY),
            has_opted_in=_is_set(node, OPT_IN_KEY),
            is_gateway=bool(self._only),
            passes_http2=_is_set(node, resources.PASSES_HTTP2_KEY),
            wants_sticky_splits=_is_set(node, resources.STICKY_SPLITS_KEY),
        )
        self._node_id = node.id[:_SHOWN_CHARS]
        self._said = said_name(node.cluster or node.id)

    def _kind_of(self, type_url: str) -> ResourceType | None:
        only, seen = self._call.kind, self._shared.unknown_types
        if only is not None:
            if type_url not in ("", only.value):
                raise BadRequest(f"this method serves only {only.value}")
            return only
        if not type_url:
            raise BadRequest("each request of ADS needs a type_url")
        if type_url in _KINDS:
            return _KINDS[type_url]
        # Send no response for an unknown type. An empty response would claim that no
        # such resources exist, and an error would end the whole stream.
        shown = type_url[:_SHOWN_CHARS]
        if shown not in seen and len(seen) < _MAX_UNKNOWN_TYPES:
            seen.add(shown)
            log.warning(
                "An xDS client asks for a type that is not served",
                type=shown,
                node=self._node_id,
            )
        return None

    # Responses.

    async def _renew_lease(self) -> None:
        context, access = self._shared.context, self._access
        if access and self._is_lease_due(now_s := context.clock.now_s()):
            self._wants_lease, self._lease_due_s = False, now_s + ejection_lease.RENEW_S
            suspends = not answer_age_ms(context.view())
            async for names in self._shared.lane.slices(self._only or [EVERY]):
                suspends &= all(
                    access.allows(name, Permission.REPORT) for name in names
                )
            await self._wire.write(ejection_lease.response(suspends=suspends))

    async def _respond(self) -> None:
        shared = self._shared
        self._transitions.touch()
        while True:
            for kind, subscription in self._conversation.to_look_up():
                await self._look_up(kind, subscription)
            self._count_names()
            await shared.lane.pause()
            if self._judge_again():
                continue
            if (found := self._conversation.respond()) is None:
                return
            kind, response = found
            version = str(shared.context.catalog.index)
            if kind is ResourceType.ROUTE and self._transitions:
                # During a transition to new routes, keep sending the old version. If
                # the client reconnects to another replica, that version says which
                # routes it still uses.
                version = self._versions.get(kind, version)
            self._versions[kind] = version
            self._sent_s[kind] = shared.context.clock.now_s()
            shared.responses[kind] += 1
            await self._write(
                response_bytes(kind, response, version, is_delta=self._call.is_delta)
            )

    async def _write(self, message: bytes) -> None:
        if len(message) > _SMALL_RESPONSE_BYTES:
            # Count the message twice, because gRPC makes a copy.
            self._count_memory(2 * len(message))
        await self._wire.write(message)
        if len(message) > _SMALL_RESPONSE_BYTES:
            self._count_memory()

    async def _look_up(
        self, kind: ResourceType, subscription: Subscription[Encoded]
    ) -> None:
        shared, access = self._shared, self._access
        assert access is not None
        if subscription.needs_listing:
            subscription.needs_listing = False
            subscription.set_listed(
                self._only or await shared.listed(kind, self._client, self._caller)
            )
        for name in subscription.take_stale():
            await shared.lane.pause()
            service = shared.cache.service_of(kind, name)
            self._services[kind].pop(name, None)
            if not subscription.wants(name):
                subscription.learn(name, None)
                continue
            if service != name:
                self._services[kind][name] = service
            if not access.allows(service):
                if name in subscription.names and subscription.is_owed(name):
                    access.refuse(service)
                subscription.learn(name, None)
            elif found := await shared.cache.get(
                kind, name, self._client, self._caller
            ):
                subscription.learn(name, await self._step_towards(kind, found))
                if kind is ResourceType.ENDPOINTS:
                    self._kept.add(name)
            elif kind is not ResourceType.ENDPOINTS:
                subscription.learn(name, None)
            # None of the cluster's host names is resolved yet. If the client already
            # has endpoints, send nothing, so that the client keeps its endpoints. If it
            # has none, send an empty list. Without a response, Envoy would wait 15 s
            # for endpoints, and start no listener meanwhile.
            elif is_cluster_name(name) and name not in self._kept:
                empty = await shared.encoder.encode(kind, without_endpoints(name))
                subscription.learn(name, empty)

    async def _step_towards(
        self, kind: ResourceType, wanted: Resource
    ) -> Encoded | None:
        shared, name = self._shared, wanted.name
        is_grpc_route = kind is ResourceType.ROUTE and self._client is Client.GRPC
        if not is_grpc_route or name == ALL_ROUTES:
            return await shared.encoder.encode(kind, wanted)
        sent = self._conversation.of(kind).sent(name)
        present = None if sent is None else sent.routes
        if present is None and name in self._earlier_routes:
            present = shared.cache.former_grpc_routes(name, self._earlier_routes[name])
        waiting = len(self._transitions)
        step = self._transitions.step(present, wanted, shared.context.clock.now_s())
        if len(self._transitions) > waiting:
            # A transition has begun. Wake the stream, because its next lookup of
            # resources may already finish the transition.
            self._wake.set()
        return await shared.encoder.encode(kind, step)

    def _count_names(self) -> None:
        shared, names = self._shared, len(self._conversation)
        added, self._names = names - self._names, names
        if not added or self._access is None:
            return
        user, limit = self._access.user, shared.bounds.names_in_all
        shared.names.put(user, self, names)
        if added > 0 and (why := shared.names.refusal(user, limit + 1)):
            raise TooManyWatchers(
                f"the streams of this replica follow {limit} resources already, and"
                f" {why}; ask another replica"
            )
        self._count_memory()

    def _count_memory(self, unsent_bytes: int = 0) -> None:
        assert self._access is not None
        size_bytes = self._names * NAME_BYTES + unsent_bytes
        self._shared.pool.claim(self, self._access.user, size_bytes)
