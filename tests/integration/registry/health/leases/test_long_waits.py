"""Each protocol lets routine proofs of life wait, and knows their clients."""

import asyncio

import pytest

from registry.health.leases import batch_delay
from registry.health.leases.heartbeats import HeartbeatBatcher
from registry.protocols import ConsulFrontend, EurekaFrontend
from tests.support.api.harness import running
from tests.support.until import until

INSTANCE = {
    "instanceId": "a",
    "app": "WEB",
    "hostName": "10.0.0.1",
    "ipAddr": "10.0.0.1",
    "status": "UP",
    "port": {"$": 80, "@enabled": "true"},
    "dataCenterInfo": {"name": "MyOwn"},
}
# The method, path and body of a registration; the method and path of its proof of life.
WAYS = {
    "ours": (
        (
            "POST",
            "/register",
            {"service_id": "a", "name": "web", "host": "10.0.0.1", "port": 80},
        ),
        ("POST", "/heartbeat/a"),
    ),
    "consul": (
        (
            "PUT",
            "/v1/agent/service/register",
            {"Name": "a", "Check": {"TTL": "60s", "Status": "passing"}},
        ),
        ("PUT", "/v1/agent/check/pass/service:a"),
    ),
    "eureka": (
        ("POST", "/eureka/apps/WEB", {"instance": INSTANCE}),
        ("PUT", "/eureka/apps/WEB/a"),
    ),
}


@pytest.fixture
def senders(monkeypatch: pytest.MonkeyPatch) -> list[batch_delay.Sender]:
    """Let every proof have a long wait, and collect the senders."""
    seen = []

    def wait_s(_self, _service_id, sender, _deadline_s) -> float:
        seen.append(sender)
        return 2 * batch_delay.SHORT_WAIT_S

    monkeypatch.setattr(HeartbeatBatcher, "wait_s", wait_s)
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("plain", [False, True])
@pytest.mark.parametrize("way", WAYS)
async def test_proof_is_held_for_its_connection_or_its_origin(way, plain, senders):
    (method, path, body), (proof_method, proof) = WAYS[way]
    async with running(protocols=[ConsulFrontend, EurekaFrontend], plain=plain) as api:
        headers = {"Content-Type": "application/json"}
        assert (
            await api.request(method, path, body=body, headers=headers)
        ).status < 300
        for headers in ({}, {}, {"X-Forwarded-For": "10.0.0.9"}):
            answer = await api.request(proof_method, proof, headers=headers)
            assert answer.status == 200, answer.body

    first, second, proxied = senders
    assert all(sender.waited_s > 0 for sender in senders)
    assert (first.address, proxied.address) == ("127.0.0.1", "10.0.0.9")
    assert first.connection is second.connection is not proxied.connection


@pytest.mark.parametrize("plain", [False, True])
async def test_long_wait_is_no_part_of_the_latency(plain, monkeypatch):
    def wait_s(_self, _service_id, sender, _deadline_s) -> float:
        sender.waited_s = -60.0  # No real wait could be told from a slow machine.
        return batch_delay.AT_ONCE

    monkeypatch.setattr(HeartbeatBatcher, "wait_s", wait_s)
    async with running(plain=plain) as api:
        await api.cases.register(service_id="a")
        assert (await api.request("POST", "/heartbeat/a")).status == 200
        api.cases.metrics.settle()
        by_route = api.cases.metrics.histograms["registry_request_duration_seconds"]

    (latencies,) = by_route.values()
    assert latencies.sum_s > 60.0


async def test_eurekas_held_renewal_succeeds_although_a_cancel_follows(senders):
    (method, path, body), renewal = WAYS["eureka"]
    async with running(protocols=[EurekaFrontend]) as api:
        headers = {"Content-Type": "application/json"}
        await api.request(method, path, body=body, headers=headers)
        consensus = api.cases.consensus
        consensus.hold()
        count = len(consensus.proposed)
        held = asyncio.ensure_future(api.request(*renewal))
        await until(lambda: bool(senders))
        cancel = asyncio.ensure_future(api.request("DELETE", renewal[1]))
        await until(lambda: len(consensus.proposed) == count + 2)
        consensus.release()

        assert [each.status for each in await asyncio.gather(held, cancel)] == [
            200,
            200,
        ]
