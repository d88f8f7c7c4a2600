"""The ways in which releases fail, with real replicas, instances and commands.

Each way is a service. They run side by side, because a slow version must outlast its
warm-up. Faults follow from the numbers of the calls, and not from chance.
"""

import asyncio
import time
from contextlib import ExitStack, suppress
from typing import ClassVar

import aiohttp
import httpx
import pytest
import requests

from bench.launchers.waiting import wait_until
from registry.client import NoInstance, Registry
from registry.client.asking.transport import HttpTransport
from registry.client.integrations.aiohttp import ServiceSession
from registry.client.integrations.httpx import AsyncRegistryTransport
from registry.client.integrations.requests import RegistryAdapter
from tests.support.processes.releasing import (
    WORSE,
    Hangs,
    Platform,
    Service,
    expect_verdicts,
    secured_cluster,
)

pytestmark = pytest.mark.e2e

KEY_PREFIX = "customer-"


class NotFound(Service):
    exit_code, reason = 1, WORSE + "100 % .* got a 4xx answer"

    async def new(self, at, request):
        return 404

    async def call(self, clients, number):
        await asyncio.to_thread(clients.requests.get, self.url)


class Throttles(Service):
    exit_code, reason = 1, WORSE + "got a 4xx answer"

    async def new(self, at, request):
        return 429 if self.served[at] % 2 else 200

    async def call(self, clients, number):
        await clients.httpx.get(self.url)


class SickHost(Service):
    """The new version fails 8 %, and the old instances fail 30, 0, 0 and 0 %."""

    exit_code, reason = 1, "(?s)without their worst instances.*v2 is rolled back"
    # In any one step, the sick instance may be hashed into the group of a sound one.
    options = "--steps 25,30,35,40,45 --timeout 3m"
    versions = ("v1", "v1", "v1", "v1", "v2")
    callers, is_stopped = 3, False

    async def old(self, at, request):
        return 500 if at == 0 and self.served[at] % 10 in (0, 3, 6) else 200

    async def new(self, at, request):
        return 500 if self.served[at] % 25 in (0, 12) else 200

    def has_ended(self):
        """Stop it after more calls than a step needs; a time-out would vary in that."""
        is_stuck = self.served[4] >= 400 and "worst instances" in self.said()
        if is_stuck and not self.is_stopped:
            self.is_stopped = True
            self.command.terminate()
        return super().has_ended()


class Slow(Service):
    """Its callers ask for picks and report each call, like the manual's functions."""

    exit_code, reason = 1, WORSE + "took longer than"
    callers, has_latency = 10, True
    # On a busy machine its calls take seconds, and a breaker would open.
    policy: ClassVar = {"breaker": {"slow_rate_pct": 0}}

    async def new(self, at, request):
        for _ in range(20):  # In parts, so that a busy machine prolongs this, too.
            await asyncio.sleep(0.025)
        return 200

    async def call(self, clients, number):
        pick = await clients.registry.route(self.name, lease=True)
        began_s = time.monotonic()
        async with clients.plain.get(pick.instance.url("/")) as response:
            took_ms = 1_000 * (time.monotonic() - began_s) if self.has_latency else 0
        await clients.registry.report(pick, status=response.status, latency_ms=took_ms)


class SlowUntimed(Slow):
    exit_code, reason = 0, "speed was not judged"
    has_latency = False


class Retried(Service):
    """One request in 50 breaks its connection at each instance."""

    callers = 2

    def headers(self, number):
        return {} if number % 50 else {"X-Poison": "1"}

    async def old(self, at, request):
        if "X-Poison" in request.headers:
            request.transport.abort()
        return 200

    async def call(self, clients, number):
        with suppress(aiohttp.ClientConnectionError):
            await super().call(clients, number)


class RetriedByCaller(Retried):
    """Its callers exclude what they have tried, so each such request reaches v2."""

    options = "--steps 10 --timeout 3m"
    callers = 6

    async def call(self, clients, number):
        tried, headers = [], self.headers(number)
        for _ in self.versions:
            with suppress(aiohttp.ClientConnectionError, NoInstance):
                async with clients.registry.call(self.name, exclude=tried[:]) as one:
                    tried.append(one.address)
                    async with clients.plain.get(one.url("/"), headers=headers):
                        return


class OneUser(Service):
    """One user in 100 fails everywhere: the first one whose call reaches the canary."""

    reason = "keys with many bad calls were not judged"
    options = "--steps 20 --timeout 3m"
    callers, failing_key = 3, None

    def headers(self, number):
        return dict.fromkeys(
            ("X-Registry-Key", "X-User"), f"{KEY_PREFIX}{number % 100}"
        )

    async def old(self, at, request):
        return 500 if request.headers["X-User"] == self.failing_key else 200

    async def new(self, at, request):
        self.failing_key = self.failing_key or request.headers["X-User"]
        return await self.old(at, request)


class ErrorStatus(Service):
    exit_code, reason = 1, WORSE + "calls failed;"
    policy: ClassVar = {"breaker": {"error_statuses": ["5xx", "409"]}}

    async def new(self, at, request):
        return 200 if self.served[at] % 4 else 409


class IgnoredStatus(Service):
    policy: ClassVar = {"breaker": {"ignore_statuses": ["404", "503"]}}

    async def new(self, at, request):
        return (200, 404, 200, 503)[self.served[at] % 4]


WITHOUT_FAILURES = (Slow, SlowUntimed, NotFound, Throttles, IgnoredStatus)
KINDS = (
    *WITHOUT_FAILURES,
    Hangs,
    SickHost,
    Retried,
    RetriedByCaller,
    OneUser,
    ErrorStatus,
)


class LibraryPlatform(Platform):
    async def open_clients(self, stack):
        enter = stack.enter_async_context
        self.plain = await enter(aiohttp.ClientSession())
        self.aiohttp = await enter(ServiceSession(self.registry))
        transport = AsyncRegistryTransport(self.registry)
        self.httpx = await enter(httpx.AsyncClient(transport=transport, timeout=60))
        blocking = stack.enter_context(Registry(self._urls, token="apps"))
        self.requests = stack.enter_context(requests.Session())
        self.requests.mount("registry://", RegistryAdapter(blocking))


@pytest.fixture
def sent(monkeypatch):
    """The paths and bodies of the library's requests to the registry."""
    found, exchange = [], HttpTransport.exchange

    def recording(self, url, method, path, body, **options):
        found.append(f"{path} {body!r}")
        return exchange(self, url, method, path, body, **options)

    monkeypatch.setattr(HttpTransport, "exchange", recording)
    return found


def test_bad_versions_are_rolled_back_and_equal_ones_are_promoted(
    tmp_path, monkeypatch, sent
):
    services = [kind(tmp_path) for kind in KINDS]
    unharmed = [one.name for one in services if type(one) in WITHOUT_FAILURES]
    with ExitStack() as stack:
        names = [one.name for one in services]
        cluster = stack.enter_context(secured_cluster(tmp_path, monkeypatch, names))
        platform = stack.enter_context(LibraryPlatform(cluster.urls, services))
        wait_until(lambda: platform.is_registered, "the registrations")

        expect_verdicts(stack, cluster, services, unharmed)

    assert any(text.startswith("/report") and "oneuser" in text for text in sent)
    assert not [text for text in sent if KEY_PREFIX in text]
