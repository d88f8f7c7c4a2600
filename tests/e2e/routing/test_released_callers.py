"""Released libraries and proxies work with today's replicas, and the reverse."""

import sys

import pytest

from bench.fakes.sick_services import FAILS, Behaviour, Caller, unlimited_session
from bench.launchers.other_version import serve_command
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.releases import SCHEMAS
from bench.launchers.replica import TOP
from bench.load import cores
from bench.peers.processes import process
from registry.state.catalog.rules import SchemaOf
from tests.formats.features_of_0_6 import POLICY
from tests.support.released_code import released_code
from tests.support.services.sick_site import Service, sick_site, together

pytestmark = pytest.mark.before_release

# Older releases have no proxy.
WITH_PROXY = [one for one in SCHEMAS if SCHEMAS[one] >= SCHEMAS["0.5.0"]]
# A program that calls the service in each request's Host header.
WITH_LIBRARY = """
import sys
tree, port = sys.argv[1:]
sys.path.insert(0, tree)
import registry.client
from aiohttp import web
from registry.client.integrations.aiohttp import ServiceSession
assert registry.client.__file__.startswith(tree)

async def application():
    services = ServiceSession(registry.client.AsyncRegistry(caller="library"))

    async def forward(request):
        async with services.get(f"registry://{request.host}{request.path}") as response:
            return web.Response(status=response.status, body=await response.read())

    app = web.Application()
    app.router.add_get("/{path:.*}", forward)
    return app

web.run_app(application(), host="127.0.0.1", port=int(port), handler_cancellation=True)
"""


async def callers_of(tree, site, folder):
    port = reserved_port()
    command = (sys.executable, "-c", WITH_LIBRARY, str(tree), str(port))
    site.stack.enter_context(process("library", command, folder, cores.ALL, site.login))
    session = await site.stack.enter_async_context(unlimited_session())
    return {
        "library": Caller(session, f"http://{LOOPBACK}:{port}"),
        "proxy": site.proxy(program=serve_command(tree)[:-1]),
    }


async def follows_routes_and_reports(service, policy):
    routes = [{"subset": {"version": "2"}}]
    sick, _ = [await service.add(version="2") for _ in range(2)]
    await service.start(0, routes=routes, **policy)
    unrouted = await service.add(version="1")

    # With `adaptive`, a failing instance gets so few calls that its ejection would take
    # most of a minute.
    in_turns = policy | {"routes": routes, "balancing": {}}
    await service.site.ask(f"/services/{service.name}/policy", "PUT", in_turns)
    await service.until(service.works)

    # Given-up calls add new counts to the reports that follow.
    sick.behaviour = Behaviour(hangs_at=0, path="/hangs")
    await service.statuses(2, "/hangs")
    sick.behaviour = FAILS
    async with service.called(10):
        assert set(await service.until(service.ejected)) == {sick.port}
    await service.until(service.works)
    assert unrouted.calls == 0


@pytest.mark.parametrize("release", WITH_PROXY)
@pytest.mark.parametrize("released", ["callers", "replicas"])
async def test_routes_and_breakers_work_across_versions(
    released, release, tmp_path, tmp_path_factory
):
    old = released_code(release, tmp_path_factory)
    of_callers, of_replicas = (old, None) if released == "callers" else (TOP, old)
    policies = {"plain": {}}
    if not of_replicas or SCHEMAS[release] >= SchemaOf.newer_policy_fields:
        policies["new"] = POLICY
    if not of_replicas:
        policies["polled"] = {"may_wait_ms": 60_000}

    async with sick_site(tmp_path, tree=of_replicas) as site:
        cases = {}
        for way, caller in (await callers_of(of_callers, site, tmp_path)).items():
            for kind, policy in policies.items():
                service = Service(site, f"{way}-{kind}", caller)
                cases[service.name] = follows_routes_and_reports(service, policy)
        await together(cases)
