"""A client learns the members, and gives its token only to verified ones."""

import asyncio
import ssl
from contextlib import AsyncExitStack

import pytest
from aiohttp import web

from bench.launchers.certificates import Authority
from registry.client import AsyncRegistry, Unavailable
from registry.client.asking import learning
from registry.support.names.member_list import MEMBERS_HEADER, member_list, tag_of
from tests.support.api.harness import running
from tests.support.api.tokens import by, gate_of
from tests.support.until import until

pytestmark = pytest.mark.slow


class Replica:
    """Confirms heartbeats, and records the requests that it gets."""

    def __init__(self, stack, tls):
        self._stack, self._tls = stack, tls
        self.cluster_id, self.members, self.status = "one", [], 200
        self.requests, self.port = [], 0

    async def start(self):
        self._runner = web.ServerRunner(web.Server(self._answer, access_log=None))
        await self._runner.setup()
        self._stack.push_async_callback(self._runner.cleanup)
        site = web.TCPSite(self._runner, "127.0.0.1", self.port, ssl_context=self._tls)
        await site.start()
        self.port = self._runner.addresses[0][1]
        self.url = f"http{'s' * bool(self._tls)}://localhost:{self.port}"
        return self

    async def stop(self):
        await self._runner.cleanup()

    @property
    def heartbeats(self):
        return sum(path.startswith("/heartbeat") for path, _ in self.requests)

    async def _answer(self, request):
        self.requests.append((request.path, dict(request.headers)))
        text = member_list(self.cluster_id, [one.url for one in self.members])
        is_news = request.headers.get(MEMBERS_HEADER) not in (None, tag_of(text))
        headers = {MEMBERS_HEADER: text} if is_news else {}
        return web.json_response({}, status=self.status, headers=headers)


class Site:
    def __init__(self, folder):
        self.stack = AsyncExitStack()
        self._authority = Authority(folder)
        self.trust = ssl.create_default_context(cafile=self._authority.ca_file)

    async def replica(self, name=""):
        """With a name, it has a certificate for that name."""
        tls = None
        if name:
            files = self._authority.issue(name, dns=(name,))
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(files.cert_file, files.key_file)
        return await Replica(self.stack, tls).start()

    async def client_of(self, given, *others, **options):
        """Return a client that has heard of the others."""
        given.members = [given, *others]
        options = {"tls": self.trust, "timeout_s": 1} | options
        client = await self.stack.enter_async_context(
            AsyncRegistry(given.url, **options)
        )
        await client.heartbeat("x")
        return client


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr(learning, "SHORTEST_PAUSE_S", 0.05)
    monkeypatch.setattr(learning, "LONGEST_PAUSE_S", 0.1)
    return Site(tmp_path)


async def works(client):
    try:
        await client.heartbeat("x")
    except Unavailable:
        return False
    return True


async def until_heartbeat_at(replica, client):
    before = replica.heartbeats
    while replica.heartbeats == before:
        await works(client)
        await asyncio.sleep(0.02)


@pytest.mark.parametrize(("name", "token"), [("localhost", "secret"), ("", "")])
async def test_learned_replica_is_used_only_while_the_given_one_fails(
    site, name, token
):
    async with site.stack:
        given, other = await site.replica(name), await site.replica(name)
        client = await site.client_of(given, other, token=token)
        assert not other.requests

        await given.stop()
        await until_heartbeat_at(other, client)
        assert other.requests[0][0] == "/ready"
        for path, headers in other.requests:
            assert ("Authorization" in headers) == (path != "/ready" and bool(token))

        given.cluster_id, given.members = "another", []
        await given.start()
        await until_heartbeat_at(given, client)
        await given.stop()
        assert not await works(client), "the former cluster's members are forgotten"


@pytest.mark.parametrize("fault", ["", "cluster", "off"])
async def test_restarted_client_tests_and_uses_the_replicas_that_it_had_learned(
    site, tmp_path, monkeypatch, fault
):
    options = {"token": "secret", "cache_dir": tmp_path / "cache", "timeout_s": 1}
    async with site.stack:
        given, other = await site.replica("localhost"), await site.replica("localhost")
        await (await site.client_of(given, other, **options)).close()
        await given.stop()
        other.cluster_id = "another" if fault == "cluster" else "one"
        monkeypatch.setenv(learning.LEARN_SETTING, str(fault != "off"))

        async with AsyncRegistry(given.url, tls=site.trust, **options) as client:
            if fault:
                assert not await works(client)
                assert not any("Authorization" in sent for _, sent in other.requests)
            else:
                await asyncio.wait_for(until_heartbeat_at(other, client), 20)
                assert other.requests[0][0] == "/ready"


@pytest.mark.parametrize("fault", ["cluster", "name", "http", "unverified"])
async def test_token_goes_to_no_doubtful_address(site, fault):
    async with site.stack:
        given = await site.replica("localhost")
        other = await site.replica(
            {"name": "other", "http": ""}.get(fault, "localhost")
        )
        if fault == "cluster":
            other.cluster_id = "another"
        site.trust.check_hostname = fault != "unverified"
        client = await site.client_of(given, other, token="secret")

        await given.stop()

        assert not await works(client)
        assert not any("Authorization" in headers for _, headers in other.requests)


@pytest.mark.parametrize("options", [{"token": "s"}, {"headers": {"X-Key": "s"}}, {}])
async def test_no_learning_with_a_secret_over_http_or_if_off(
    site, monkeypatch, options
):
    if not options:
        monkeypatch.setenv(learning.LEARN_SETTING, "false")
    async with site.stack:
        given, other = await site.replica(), await site.replica()
        client = await site.client_of(given, other, **options)

        await given.stop()

        assert not await works(client)
        assert not other.requests


async def test_address_that_another_cluster_takes_over_gets_no_token(site):
    async with site.stack:
        given, other = await site.replica("localhost"), await site.replica("localhost")
        client = await site.client_of(given, other, token="secret")
        await given.stop()
        await until_heartbeat_at(other, client)

        await other.stop()
        assert not await works(client)
        other.cluster_id, other.requests = "another", []
        await other.start()

        assert not await works(client)
        assert {path for path, _ in other.requests} == {"/ready"}


async def test_address_that_hangs_gets_no_request_of_a_client_behind_a_balancer(site):
    async with site.stack:
        balancer, hidden, received = await site.replica(), Replica(None, None), []

        async def hang(reader, writer):
            received.append(await reader.read())
            writer.close()

        server = await asyncio.start_server(hang, "127.0.0.1")
        await site.stack.enter_async_context(server)
        hidden.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        client = await site.client_of(balancer, hidden, timeout_s=10)

        balancer.status = 502
        heartbeat = asyncio.create_task(client.heartbeat("x"))
        await until(lambda: received)
        balancer.status = 200
        await heartbeat

        assert all(request.startswith(b"GET /ready") for request in received)


async def test_overload_of_the_given_replica_does_not_spread_to_learned_ones(site):
    async with site.stack:
        given, other = await site.replica(), await site.replica()
        client = await site.client_of(given, other)

        given.status = 429

        assert not await works(client)
        assert not other.requests


async def test_replica_tells_addresses_only_to_a_known_client_that_lacks_them():
    async with running(gate=gate_of("shop")) as api:
        view = api.context.view()
        text = member_list(view.cluster_id, [one.advertise for one in view.members])
        assert " " in text

        async def news(path, tag, token):
            headers = token | ({MEMBERS_HEADER: tag} if tag else {})
            answer = await api.request("GET", path, headers=headers)
            return answer.headers.get(MEMBERS_HEADER)

        for _ in range(3):  # The later responses would come from the cache.
            assert await news("/services/shop", "", by("shop")) is None
            assert await news("/services/shop", tag_of(text), by("shop")) is None
            assert await news("/services/shop", "0", by("shop")) == text
        assert await news("/services/shop", "0", {}) == view.cluster_id
        assert await news("/ready", "0", {}) == view.cluster_id
