"""Long tokens that expire, in each place that takes a token."""

import asyncio
import time
from base64 import b64encode

import pytest

from bench.launchers.issuer import CLUSTER, trusting
from registry.http.access.gate import END_EARLY_S
from registry.protocols.consul.frontend import ConsulFrontend
from tests.support.api.harness import running
from tests.support.api.protocols import running_protocol
from tests.support.until import until

pytestmark = pytest.mark.usefixtures("token_kind")

EXPIRES_S = int(time.time()) + 86_400
TOKEN = CLUSTER.token(exp=EXPIRES_S)
BEARER = {"Authorization": f"Bearer {TOKEN}"}
BASIC = {"Authorization": "Basic " + b64encode(f"any:{TOKEN}".encode()).decode()}


@pytest.mark.parametrize(
    ("path", "headers"),
    [
        ("/services/web", BEARER),
        ("/services/web", BASIC),
        ("/services/web", {"X-Registry-Token": TOKEN}),
        ("/v1/health/service/web", {"X-Consul-Token": TOKEN}),
        (f"/v1/health/service/web?token={TOKEN}", {}),
    ],
    ids=["bearer", "basic", "own header", "consul", "query"],
)
async def test_cached_read_ends_with_its_token(path, headers):
    gate = trusting()
    async with running_protocol(ConsulFrontend, gate=gate) as api:
        await api.cases.register("web")
        for _ in range(3):
            assert (await api.request("GET", path, headers=headers)).status == 200
        gate.wall_s = lambda: EXPIRES_S
        assert b"claim exp" in (await api.request("GET", path, headers=headers)).body


async def _blocking_query(api):
    await api.cases.register("web")
    first = await api.request("GET", "/services/web", headers=BEARER)
    path = f"/services/web?index={first.headers['X-Registry-Index']}&wait=300"
    return await api.request("GET", path, headers=BEARER)


async def test_waits_end_without_an_error_before_their_token_expires():
    gate = trusting()
    gate.wall_s = lambda: EXPIRES_S - END_EARLY_S - 0.05
    async with running(gate=gate) as api:
        assert (await _blocking_query(api)).status == 200
        stream = await api.request("GET", "/events", headers=BEARER)
        assert b'"reason":"expired"' in stream.body


async def test_blocking_query_shows_no_change_after_the_expiry():
    gate = trusting()
    async with running(gate=gate) as api:
        query = asyncio.create_task(_blocking_query(api))
        await until(lambda: api.context.watchers.count == 1)
        gate.wall_s = lambda: EXPIRES_S
        await api.cases.register("web", port=81)
        assert (await query).status == 401


async def test_replica_without_keys_asks_for_a_retry():
    gate = trusting()
    gate.logins.key_sets.clear()
    async with running(gate=gate) as api:
        answer = await api.request("GET", "/services/web", headers=BEARER)
    assert (answer.status, answer.json["code"]) == (503, "keys_missing")
    assert answer.headers["Retry-After"] == "1"


async def test_consuls_wait_for_another_hash_ends_with_its_token():
    gate = trusting()
    async with running_protocol(ConsulFrontend, gate=gate) as api:
        path = "/v1/agent/service"
        service = {"Name": "web", "Address": "10.0.0.1", "Port": 80}
        await api.request("PUT", f"{path}/register", body=service, headers=BEARER)
        first = await api.request("GET", f"{path}/web", headers=BEARER)
        waiting = f"{path}/web?hash={first.json['ContentHash']}&wait=5m"
        gate.wall_s = lambda: EXPIRES_S - END_EARLY_S - 0.05
        assert (await api.request("GET", waiting, headers=BEARER)).status == 200

        gate.wall_s = time.time
        query = asyncio.create_task(api.request("GET", waiting, headers=BEARER))
        await until(lambda: api.context.watchers.count == 1)
        gate.wall_s = lambda: EXPIRES_S
        renewed = {"X-Consul-Token": CLUSTER.token(exp=EXPIRES_S + 1)}
        service["Port"] = 81
        await api.request("PUT", f"{path}/register", body=service, headers=renewed)
        assert b"claim exp" in (await query).body
