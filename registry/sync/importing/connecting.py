"""Detects the kind of an import's source, and builds the ``Run`` for it."""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from registry.client import RegistryError
from registry.client.asking.asker import now_s
from registry.client.asking.caller import CALLER_HEADER, NO_CALLER
from registry.client.credentials import Authorization
from registry.support.outbound import client_tls
from registry.sync.errors import UnusableSetting
from registry.sync.importing.adapter import (
    ANSWER_S,
    FIRST_ANSWER_S,
    Clock,
    Report,
    Warn,
)
from registry.sync.importing.earlier import Earlier
from registry.sync.importing.eureka import Eureka, api_path
from registry.sync.importing.exports import Exports
from registry.sync.importing.following import Run
from registry.sync.importing.mirror import MarkedMirror
from registry.sync.importing.moving import EarlierMirror
from registry.sync.importing.sides import DENIED, ApiAdapter, ApiTransport, Side
from registry.sync.importing.source import (
    CONSUL,
    EARLIER,
    EUREKA,
    SAME_CLUSTER,
    ConsulToken,
    Login,
    Source,
)
from registry.sync.importing.target_warnings import TargetWarnings

# Send no caller name: an import reads all services, but calls none of them.
AGENT = {"User-Agent": "registry-import", CALLER_HEADER: NO_CALLER}
_ANY_REFUSAL = range(300, 500)


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The options of `registry import`."""

    source: Source
    # TLS for connections to the source.
    tls: ssl.SSLContext | None
    urls: list[str]
    token: Authorization
    is_followed: bool
    is_both_ways: bool
    # TLS for connections to this registry.
    own_tls: ssl.SSLContext | None = None
    health_endpoint: str = ""


async def recognise(source: Source, tls: ssl.SSLContext | None, silent: str) -> str:
    """Detect the kind of a server by probing it. If in doubt, return EARLIER.

    ``silent`` is the kind to return if the server does not respond. The first read then
    reports the cause. No token is sent, as it is not known yet which token would be
    right.
    """
    async with ApiTransport(AGENT, tls=tls) as transport:
        side = Side([source.url], transport)
        get = partial(side.ask, "GET", also=_ANY_REFUSAL, within_s=FIRST_ANSWER_S)
        try:
            reply = await get("/services")
        except RegistryError:
            return silent
        with suppress(RegistryError):
            # A registry like ours also serves the APIs of Eureka and Consul, but we
            # read it through its native API. We recognize that API if `/services`
            # responds with a list, or with a problem+json error.
            is_list = reply.status == 200 and reply.body.lstrip()[:1] in (b"{", b"[")
            if is_list or reply.is_our_refusal:
                return EARLIER
            reply = await get("/v1/status/leader")
            if reply.status == 200 and reply.body.startswith(b'"'):
                return CONSUL
            login = Login(source.login)
            for path in ("/eureka", "/eureka/v2"):
                reply = await get(f"{path}/apps/delta", headers=login.header())
                if b"applications" in reply.body[:100] and reply.status == 200:
                    return EUREKA
            challenge = reply.headers.get("WWW-Authenticate", "").lower()
            wants_login = challenge.startswith("basic")
            if reply.status in DENIED and (source.login or wants_login):
                return EUREKA
    return EARLIER


async def follow(options: Options, report: Report, warn: Warn) -> int:
    """Run the import; return how many instances could not be transferred.

    Raises RegistryError or UnusableSetting.
    """
    async with connected(options, report, warn) as run:
        return await run.run(is_followed=options.is_followed)


@asynccontextmanager
async def connected(
    options: Options, report: Report, warn: Warn, clock: Clock = now_s
) -> AsyncIterator[Run[Any]]:
    """Build the ``Run`` for this kind of source.

    Raises RegistryError or UnusableSetting.
    """
    # The source and this registry each get their own connections, credentials and CAs,
    # and no redirect is followed. So neither gets the other's secrets.
    async with (
        ApiTransport(AGENT, authorization=options.token, tls=options.own_tls) as here,
        ApiTransport(AGENT, tls=options.tls) as there,
        ApiTransport(AGENT, tls=client_tls.system_https()) as probes,
    ):
        warnings = TargetWarnings(warn)
        here.send_warnings_to(warnings)
        if options.source.kind == EARLIER:
            earlier = Earlier(options.source.url, there)
            urls, endpoint = options.urls, options.health_endpoint
            mirror = EarlierMirror(
                earlier, urls, here, probes, endpoint, report, warn, clock
            )
            yield Run(earlier, mirror, warn, clock, show_warnings=warnings.show)
        else:
            adapter, exports = await _api_adapter(options, there, here), None
            if options.is_both_ways:
                exports = Exports(adapter, adapter.own_cluster_id, report, clock)
            marked = MarkedMirror(adapter, report, clock)
            yield Run(
                adapter, marked, warn, clock, exports, show_warnings=warnings.show
            )


async def _api_adapter(
    options: Options, to_source: ApiTransport, to_here: ApiTransport
) -> ApiAdapter[Any]:
    """Return the adapter for Eureka or Consul. Refuse our own cluster as source."""
    source = options.source
    credentials = ConsulToken() if source.kind == CONSUL else Login(source.login)
    root = there = Side([source.root], to_source, credentials)
    here = Side([*options.urls], to_here, retries_s=ANSWER_S, is_ours=True)
    own_id = (await here.ask("GET", "/cluster")).cluster_id()
    source_id = await root.cluster_id()
    if source_id == own_id:
        raise UnusableSetting(SAME_CLUSTER)
    adapter: type[ApiAdapter[Any]] = Eureka
    if source.kind == CONSUL:
        # Imported late, as it loads the server's modules.
        from registry.sync.importing.consul import Consul

        adapter = Consul
    else:
        there = replace(root, urls=[source.root + await api_path(root, source)])
    return adapter(
        source, there, root, here, own_id, is_like_ours=source_id is not None
    )
