"""When breakers cut off all instances, calls go west until trial calls pass."""

import asyncio
from contextlib import suppress

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.waiting import MAX_WAIT_S
from registry.client import AsyncRegistry

pytestmark = pytest.mark.e2e

BREAKER = {
    "max_ejection_pct": 100,
    "min_healthy": 0,
    "open_ms": 1_000,
    "open_multiplier": 1,
}


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with process_cluster(tmp_path_factory.mktemp("fail-over")) as running:
        yield running.urls[0]


def set_up(url, name, kind):
    def send(method, path, body):
        answer = ask(url, path, method=method, body=body)
        assert answer.status == 200, answer.body
        return answer.json

    # Each case has a link of its own, with the name of its service.
    link = {"kind": "datacenter", "holder": "test", "ttl_seconds": 600}
    policy, shop = {"breaker": BREAKER}, {"name": name, "host": "127.0.0.1"}
    if kind == "link":
        link["failover"] = [name]
    else:
        policy["failover"] = [f"{name}@{name}"]
    term = send("PUT", f"/syncs/@{name}", link)["term"]
    copy = {"service_id": f"far@{name}", "digest": "1", "origin": "test"}
    copy["registration"] = shop | {"port": 3}
    send("POST", f"/syncs/@{name}/copies", {"term": term, "step": 1, "put": [copy]})
    send("PUT", f"/services/{name}/policy", policy)
    for port in (1, 2):
        send("POST", "/register", shop | {"port": port})


async def pick(client, name, broken):
    picked = await client.route(name)
    port = picked.instance.port
    await client.report(picked, "error" if port in broken else "success")
    return port


async def call(client, name, broken):
    with suppress(ConnectionResetError):
        async with client.call(name) as instance:
            if instance.port in broken:
                raise ConnectionResetError
    return instance.port


@pytest.mark.parametrize("caller", [pick, call])
@pytest.mark.parametrize("kind", ["link", "policy"])
async def test_calls_go_west_and_come_back(url, kind, caller):
    name = kind + caller.__name__
    set_up(url, name, kind)

    async with AsyncRegistry(url) as client, asyncio.timeout(MAX_WAIT_S):
        for broken, wanted in (({1, 2}, {3}), ((), {1, 2})):
            ports = []
            while len(ports) < 20 or set(ports[-20:]) != wanted:
                ports.append(await caller(client, name, broken))
                await asyncio.sleep(0.01)


@pytest.mark.before_release
async def test_a_quiet_caller_stays_west_until_its_trial_call(url):
    set_up(url, "quiet", "link")

    async with AsyncRegistry(url) as client, asyncio.timeout(MAX_WAIT_S):
        while await call(client, "quiet", {1, 2}) != 3:
            await asyncio.sleep(0.01)
        while True:
            await asyncio.sleep(3.1)
            with client.calls.made(client.calls.known("quiet")) as made:
                if made.instance.port != 3:
                    break
    assert made.is_trial
