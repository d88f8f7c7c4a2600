"""Shared code for Eureka and Consul: requests to the source or to this registry."""

import asyncio
from abc import abstractmethod
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Self
from urllib.parse import quote

import aiohttp
import msgspec
from yarl import URL

from registry.client import Refused, RegistryError, Unavailable
from registry.client.asking.asker import STALE_MS, TRY_ANOTHER, now_s
from registry.client.asking.reasons import reason
from registry.client.asking.transport import (
    FAILURES,
    HttpTransport,
    WarningLog,
    read_body,
)
from registry.support.names.leader_tag import LEADER
from registry.support.wording.visible import visible
from registry.sync.importing.adapter import (
    ANSWER_S,
    FIRST_ANSWER_S,
    NOT_FOUND,
    InstanceList,
    MarkingAdapter,
    Registrant,
)
from registry.sync.importing.losses import GONE, can_separate
from registry.sync.importing.source import ConsulToken, Login, Source
from registry.wire.cluster import Cluster, Upgrade
from registry.wire.explanations import Gone
from registry.wire.instances import Service
from registry.wire.reading import decode

CONNECT_S = 3.0
# The pause before a retry, after all addresses of the source or the registry have
# failed.
PAUSE_S = 0.5
MAX_SHOWN_CHARS = 300
OK = range(200, 300)
DENIED = (401, 403)
_OUR_API = "a service registry"
# Consul responds with 500 in two cases: if it refuses a write, and if it has no leader.
_SERVER_ERROR = 500
_CANNOT_WRITE = (b"leader", b"Consul servers", b"connection")


@dataclass(frozen=True, slots=True)
class SourceResponse:
    """One HTTP response, with its whole body."""

    address: str
    # The request's URL, without the query.
    url: str
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def is_json(self) -> bool:
        """True if the response has the content type `application/json`.

        This tells a normal result with an error status, such as Consul's 503 for a
        critical service, from a real error. The errors of our `/v1/` and `/eureka/`,
        and of most proxies, are not JSON.
        """
        return self.headers.get("Content-Type", "").startswith("application/json")

    @property
    def is_leaderless(self) -> bool:
        """True if the server says that its response may be stale."""
        age = self.headers.get("X-Registry-Age-Ms", "")
        is_old = age.isdecimal() and float(age) >= STALE_MS
        return is_old or self.headers.get("X-Consul-KnownLeader") == "false"

    @property
    def is_our_refusal(self) -> bool:
        """True if this is an error response from this product's native API.

        Such a response has the content type problem+json, and a field "code".
        """
        is_problem = "problem+json" in self.headers.get("Content-Type", "")
        return is_problem and b'"code"' in self.body

    def cluster_id(self) -> str:
        """Read the id from a response to `GET /cluster`. Raises Refused."""
        # Other commands work without the cluster id, but an import needs it to mark its
        # exports.
        if self.decoded(dict).get("cluster_id") is None:
            raise Refused(
                f"{self.url} does not answer as {_OUR_API} does: it has no id"
            )
        return self.decoded(Cluster).cluster_id

    def decoded[T](self, shape: type[T], api: str = _OUR_API) -> T:
        """Return the body. Raises Refused if it has another shape."""
        try:
            if api == _OUR_API:
                return decode(self.body, shape)
            return msgspec.json.decode(self.body, type=shape, strict=False)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            detail = f"{self.url} does not answer as {api} does: {error}"
            raise Refused(detail) from None


class ApiTransport(HttpTransport):
    """The client library's transport, extended for Eureka's and Consul's APIs."""

    # Whether to collect warnings. False for the source, whose texts may echo a secret.
    _notes_all = False

    def send_warnings_to(self, log: WarningLog) -> None:
        """Collect the warnings in the headers of all responses, in ``log``."""
        self._warnings, self._notes_all = log, True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def send(
        self,
        url: str,
        method: str,
        path: str,
        body: object,
        headers: dict[str, str],
        within_s: float,
    ) -> SourceResponse:
        """Like ``exchange``, but also handles headers. ``path`` is sent unchanged."""
        sent = self._headers_to(url) | headers
        if body is not None:
            sent["Content-Type"] = "application/json"
        async with self._session("reads" if method == "GET" else "writes").request(
            method,
            # Send the path unchanged: an id such as ".." must not be normalized.
            URL(str(URL(url)).rstrip("/") + path, encoded=True),
            data=None if body is None else msgspec.json.encode(body),
            headers=sent,
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(total=within_s, sock_connect=CONNECT_S),
        ) as response:
            content = await read_body(response)
            if self._notes_all:
                self._warnings.note(method, path, response.headers)
        where = url + path.partition("?")[0]
        return SourceResponse(url, where, response.status, response.headers, content)


@dataclass(slots=True)
class Side:
    """Sends requests to one side of an import: the source, or this registry.

    It speaks Eureka's and Consul's APIs, too. The client library's ``Asker`` cannot be
    used for that, because it expects the responses of our native API.
    """

    # The address that responded last comes first, because only that replica is sure to
    # have applied our writes.
    urls: list[str]
    transport: ApiTransport
    # The login for the source. This registry's token comes from the transport.
    credentials: Login | ConsulToken = field(default_factory=lambda: Login(""))
    # For how long a request is retried if no address can answer it.
    retries_s: float = 0.0
    is_ours: bool = False

    async def ask(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        headers: Mapping[str, str] | None = None,
        also: Container[int] = (),
        within_s: float = ANSWER_S,
    ) -> SourceResponse:
        """Return a response whose status is 2xx, or is in ``also``.

        Raises Refused or Unavailable. The request may be sent several times.
        """
        deadline_s = now_s() + self.retries_s
        reasons: dict[str, str] = {}
        while True:
            for url in list(self.urls):
                sent = {**self.credentials.header(), **(headers or {})}
                try:
                    reply = await self.transport.send(
                        url, method, path, body, sent, within_s
                    )
                except FAILURES as error:
                    why = reason(error, url, reads_ca_setting=self.is_ours)
                    reasons[url] = self._shown(why)
                    continue
                is_busy = _is_busy(method, reply)
                is_expected = reply.status in also and (reply.is_json or not is_busy)
                if is_expected or reply.status in OK:
                    self.urls.sort(key=url.__ne__)
                    return reply
                if not is_busy:
                    detail = f"{reply.url} {self._problem(reply)}"
                    raise Refused(detail, status=reply.status)
                reasons[url] = self._problem(reply)
            if now_s() + PAUSE_S >= deadline_s:
                raise Unavailable("; ".join(map(": ".join, reasons.items())))
            await asyncio.sleep(PAUSE_S)

    async def listing(self, path: str, *, within_s: float = ANSWER_S) -> SourceResponse:
        """GET a list. Raises what ``ask`` raises.

        Also raises Unavailable if the list may be stale.
        """
        for _ in range(len(self.urls)):
            reply = await self.ask("GET", path, within_s=within_s)
            if not reply.is_leaderless:
                return reply
            self.urls.sort(key=reply.address.__eq__)
        raise Unavailable(f"{reply.address} has no leader")

    async def cluster_id(self) -> str | None:
        """Return the source's cluster id; None unless it is a registry like ours."""
        ask = partial(self.ask, "GET", "/cluster", within_s=FIRST_ANSWER_S)
        with suppress(RegistryError):
            reply = await ask(also=DENIED)
            if reply.is_our_refusal and (bearer := self._bearer()):
                reply = await ask(headers=bearer)
            return reply.cluster_id()
        return None

    async def linked(self) -> list[str]:
        """Return the datacenters that this side has a link to.

        The side must be a registry like ours.
        """
        path, bearer = "/v1/catalog/datacenters", self._bearer()
        reply = await self.ask("GET", path, headers=bearer, also=(NOT_FOUND,))
        if reply.status == NOT_FOUND:
            return []
        return reply.decoded(list[str])[1:]

    async def sets_leader_by_hand(self, name: str) -> bool:
        """True if some instance has the tag ``leader`` without being elected."""
        path = f"/services/{quote(name, safe='')}?tag={LEADER}&status=all"
        reply = await self.ask("GET", path, headers=self._bearer(), also=(NOT_FOUND,))
        if reply.status == NOT_FOUND:
            return False
        tagged = reply.decoded(Service).instances
        return any(not one.elected for one in tagged)

    def _bearer(self) -> dict[str, str]:
        """Return the secret as a bearer token, the only form our own API accepts."""
        secret = self.credentials.secrets[-1]
        is_token = secret and secret.isascii() and secret.isprintable()
        return {"Authorization": f"Bearer {secret}"} if is_token else {}

    def _problem(self, reply: SourceResponse) -> str:
        text = reply.body.decode(errors="replace").strip()
        is_page = text.startswith("<")
        said = "" if is_page or not text else f": {self._shown(text)}"
        return f"answered {reply.status}{said}"

    def _shown(self, text: str) -> str:
        """Make a server's text safe to print: it may repeat a secret that we sent."""
        for secret in filter(None, self.credentials.secrets):
            text = text.replace(secret, "***")
        return visible(" ".join(text[:MAX_SHOWN_CHARS].split()))


@dataclass
class ApiAdapter[D](MarkingAdapter[D]):
    """The base class of the adapters for Eureka and Consul.

    The source may also be another cluster of this product, since we serve both of these
    APIs. ``is_like_ours`` is then True.
    """

    source: Source
    # ``there`` is the source's Eureka or Consul API. ``root`` is the same server,
    # without that API's path.
    there: Side
    root: Side
    here: Side
    own_cluster_id: str
    is_like_ours: bool
    # The source's cluster id at the last read; empty if it had none.
    _last_id: str = ""
    separates: bool = False

    @abstractmethod
    async def _list_source(self) -> InstanceList[D]:
        """Return all that the source lists."""

    @abstractmethod
    async def _list_here(self) -> InstanceList[D]:
        """Return all that this registry lists."""

    @abstractmethod
    def _our_ids(self, record: Registrant[D]) -> Iterable[str]:
        """Return the ids under which our native API may know a record's copy.

        They are tried in order, so the most specific id comes first. For Consul, that
        is the id which also identifies the copy's node.
        """

    @abstractmethod
    def _datacenter_of(self, record: Registrant[D]) -> str:
        """Return the datacenter named in the id of a remote instance, or ''."""

    async def _drop_stand_ins(self, listing: InstanceList[D], side: Side) -> None:
        """Drop the remote instances that are listed because of a failover.

        Their copies would look like local instances.
        """
        named = {key: self._datacenter_of(one) for key, one in listing.records.items()}
        linked = await side.linked() if any(named.values()) else ()
        for key, there in named.items():
            if there in linked:
                del listing.records[key]

    async def read_here(self) -> InstanceList[D]:
        if not self.separates:
            reply = await self.here.ask("GET", "/upgrade", also=(NOT_FOUND,))
            if reply.status != NOT_FOUND:
                self.separates = can_separate(reply.decoded(Upgrade))
        listing = await self._list_here()
        await self._drop_stand_ins(listing, self.here)
        return listing

    async def cause_of_end(self, record: Registrant[D]) -> str:
        for our_id in self._our_ids(record):
            path = f"/instances/{quote(our_id, safe='')}"
            reply = await self.here.ask("GET", path, also=(NOT_FOUND, *DENIED))
            if reply.status in OK:
                state = reply.decoded(Gone)
                return state.cause if state.status == GONE else ""
        return ""

    async def read_source(self) -> InstanceList[D]:
        """Read the source, and check that its address does not lead to our cluster."""
        there = await self._list_source()
        cluster = await self.root.cluster_id() or ""
        if not cluster and self._last_id and not self.leads_here:
            raise Unavailable("it no longer shows its cluster id")
        self._last_id, self.leads_here = cluster, cluster == self.own_cluster_id
        if self.leads_here:
            raise Unavailable("its address leads to this registry now")
        if cluster:
            await self._drop_stand_ins(there, self.root)
            # A registry like ours gets a new cluster id when it loses its data. So the
            # id helps to detect a loss of data.
            there.witnesses.append(cluster)
            for key, record in there.records.items():
                there.records[key] = replace(record, stamp=f"{cluster} {record.stamp}")
        return there


def _is_busy(method: str, reply: SourceResponse) -> bool:
    """True if an error concerns the server, and not the request."""
    if reply.status != _SERVER_ERROR:
        return reply.status in TRY_ANOTHER
    return method == "GET" or any(word in reply.body for word in _CANNOT_WRITE)
