"""Requests as Envoy sends them."""

import asyncio
import time
from random import Random
from typing import Any

import orjson
import pytest
from structlog.testing import capture_logs

from bench.launchers.issuer import CLUSTER, LIFE_S, trusting
from registry.protocols.xds import former_policies, rest, rest_answers
from registry.protocols.xds.resources import ALL_ROUTES, STABLE_NAMES_KEY
from tests.integration.registry.protocols.xds.rest_client import (
    NODE,
    Envoy,
    RestOnly,
    document,
    names_in,
    running_envoy,
)
from tests.support.api.protocols import running_protocol
from tests.support.api.tokens import by, gate_of

REJECTED = "An xDS client rejected its configuration"


async def test_a_request_is_held_until_what_it_asked_for_changes() -> None:
    async with running_envoy() as envoy:
        await envoy.add("shop", 1)
        endpoints = await envoy.watching("endpoints", "shop", "later")
        clusters = await envoy.watching("clusters", count=2)
        routes = await envoy.watching("routes", ALL_ROUTES, count=3)

        await envoy.api.request("POST", "/heartbeat/shop-1")
        await envoy.add("shop", 1)
        await envoy.until_held(3)
        await envoy.add("shop", 2)
        assert names_in(await endpoints) == ["later", "shop"]
        assert b'"port_value":2' in endpoints.result().body
        await envoy.until_held(2)

        await envoy.add("cafe", 3)
        assert names_in(await clusters) == ["cafe", "shop"]
        assert b'"cafe:*"' in (await routes).body
        clusters = await envoy.watching("clusters")
        await envoy.api.request("DELETE", "/deregister/cafe-3")
        assert names_in(await clusters) == ["shop"]


async def test_nothing_new_is_a_304_and_waiting_is_no_latency() -> None:
    async with running_envoy() as envoy:
        version = await envoy.version("clusters")

        answer = await envoy.ask("clusters", ms=200, version_info=version)
        assert answer.status == 304
        lines = (await envoy.api.get("/metrics")).body.decode().splitlines()
        (timed,) = [x for x in lines if "seconds_count" in x and "discovery" in x]
        assert timed.endswith(" 1.0")


@pytest.mark.slow
async def test_shared_answers_stay_equal_to_new_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rest_answers, "MAX_IDLE_RESOURCES", 20)
    monkeypatch.setattr(former_policies, "RECENT_S", 3600.0)
    random = Random(26)
    async with running_envoy() as envoy:
        for step in range(120):
            name, port = random.choice("abcd"), random.randint(1, 2)
            policy: Any = {"routes": [{"subset": {}}] * random.randint(0, 1)}
            path = f"/services/{name}/policy"
            if random.random() < 0.5:
                await envoy.add(name, port)
                if random.random() < 0.2:
                    await envoy.api.request("PUT", path, body=policy)
            else:
                await envoy.api.request("DELETE", path)
                await envoy.api.request("DELETE", f"/deregister/{name}-{port}")

            shared = await envoy.ask("endpoints", node={})
            new = await envoy.ask("endpoints", node={"locality": {"zone": f"z{step}"}})
            assert document(shared) == document(new)


@pytest.mark.slow
async def test_changed_routes_wait_for_new_clusters_while_the_former_ones_stay(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(former_policies, "RECENT_S", 3600.0)
    monkeypatch.setattr(rest, "ROUTES_DELAY_S", 3600.0)
    path, split = "/services/shop/policy", [{"subset": {}, "pct": 100}]
    async with running_envoy() as envoy:
        await envoy.add("shop", 1)
        await envoy.api.request("PUT", path, body={"routes": [{"subset": {}}]})
        routes = await envoy.watching("routes", ALL_ROUTES)
        clusters = await envoy.watching("clusters", count=2)

        await envoy.api.request("PUT", path, body={"routes": [{"split": split}]})
        assert names_in(await clusters) == ["shop", "shop/0", "shop/0.0"]
        await envoy.add("cafe", 2)
        # An Envoy that starts has its clusters already.
        assert b"shop/0.0" in (await envoy.ask("routes", ALL_ROUTES, ms=60_000)).body
        await envoy.until_held(1)
        assert not routes.done()
        routes.cancel()


async def test_request_that_ends_before_its_routes_are_due_gets_none(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rest, "ROUTES_DELAY_S", 3600.0)
    async with running_envoy() as envoy:
        had = await envoy.version("routes", "shop")
        policy = {"routes": [{"subset": {}}]}
        await envoy.api.request("PUT", "/services/shop/policy", body=policy)

        answer = await envoy.ask("routes", "shop", ms=20, version_info=had)
        assert answer.status == 304
        # A tool's request is never held.
        assert (await envoy.ask("routes", "shop", version_info=had)).status == 200


@pytest.mark.slow
async def test_routes_with_stable_names_have_a_longer_delay(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rest, "ROUTES_DELAY_S", 0.0)
    monkeypatch.setattr(rest, "STABLE_ROUTES_DELAY_S", 3600.0)
    async with running_envoy() as envoy:
        policy = {"routes": [{"subset": {}}]}
        await envoy.api.request("PUT", "/services/shop/policy", body=policy)
        asked: Any = {"ms": 600_000, "version_info": "former"}
        node = NODE | {"metadata": {STABLE_NAMES_KEY: True}}
        stable = asyncio.create_task(envoy.ask("routes", "shop", node=node, **asked))

        await envoy.until_held(1)
        assert (await envoy.ask("routes", "shop", **asked)).status == 200
        assert not stable.done()
        stable.cancel()


@pytest.mark.slow
async def test_routes_that_change_during_the_delay_wait_for_their_own_turn(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rest, "ROUTES_DELAY_S", 0.3)
    path, route = "/services/shop/policy", {"match": {"header.a": "1"}, "subset": {}}
    async with running_envoy() as envoy:
        had = await envoy.version("routes", "shop")
        await envoy.api.request("PUT", path, body={"routes": [route]})
        asking = envoy.ask("routes", "shop", ms=60_000, version_info=had)
        routes = asyncio.create_task(asking)
        while not routes.done() and await envoy.held() == 0:
            await asyncio.sleep(0)
        await envoy.api.request("PUT", path, body={"routes": [route, route]})

        assert b"shop/0" in (await routes).body
        assert b"shop/1" not in routes.result().body


async def test_first_request_of_a_replica_gets_the_former_stable_clusters(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(former_policies, "RECENT_S", 3600.0)
    node = NODE | {"metadata": {STABLE_NAMES_KEY: True}}
    async with running_envoy() as envoy:
        for version in ("v1", "v2"):
            policy = {"routes": [{"subset": {"version": version}}]}
            await envoy.api.request("PUT", "/services/shop/policy", body=policy)

        clusters = await envoy.ask("clusters", node=node)
        assert names_in(clusters) == ["shop", "shop/0/v1", "shop/0/v2"]
        stats = [each.get("alt_stat_name") for each in document(clusters)["resources"]]
        assert stats == [None, None, "shop/0"]
        assert b'"shop/0/v2"' in (await envoy.ask("routes", "shop", node=node)).body
        assert names_in(await envoy.ask("clusters")) == ["shop", "shop/0"]
        assert b'"shop/0"' in (await envoy.ask("routes", "shop")).body


async def test_the_clusters_of_former_routes_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(former_policies, "RECENT_S", 0.05)
    path = "/services/shop/policy"
    async with running_envoy() as envoy:
        await envoy.add("shop", 1)
        await envoy.api.request("PUT", path, body={"routes": [{"subset": {}}]})
        clusters = await envoy.watching("clusters")

        await envoy.api.request("DELETE", path)
        assert names_in(await clusters) == ["shop"]


async def test_clusters_name_envoys_own_cluster_for_the_registry() -> None:
    async with running_envoy() as envoy:
        for metadata, name in (({}, "my_registry"), ({"registry_cluster": "r"}, "r")):
            answer = await envoy.ask("clusters", "shop", node={"metadata": metadata})

            (cluster,) = document(answer)["resources"]
            source = cluster["eds_cluster_config"]["eds_config"]["api_config_source"]
            assert (source["api_type"], source["cluster_names"]) == ("REST", [name])


async def test_a_large_request_in_camel_case_is_read() -> None:
    async with running_envoy() as envoy:
        node = {"extensions": [{"name": "x" * 100}] * 1_000}
        asked: Any = {"node": node, "resourceNames": ["shop"]}
        answer = await envoy.ask("endpoints", **asked)
        assert names_in(answer) == ["shop"]

        version = document(answer)["version_info"]
        assert (
            await envoy.ask("endpoints", versionInfo=version, **asked)
        ).status == 304


@pytest.mark.parametrize(
    ("body", "status", "words"),
    [
        (b"<xml/>", 400, "no DiscoveryRequest"),
        (b'{"node": {"id": "\xff"}}', 400, "no DiscoveryRequest"),
        (b'{"x":' + b"[" * 100_000, 400, "no DiscoveryRequest"),
        (b'{"resource_names": "shop"}', 400, "resource_names"),
        (b'{"type_url": "x"}', 400, "v3.Cluster"),
        (b'{"node": {"metadata": {"registry_cluster": 1}}}', 400, "registry_cluster"),
        (orjson.dumps({"resource_names": ["a"] * 2_001}), 400, "2000 names"),
        (b" " * 600_000, 413, "524288 bytes"),
    ],
    ids=range(8),
)
async def test_a_bad_request_is_told_why(body: bytes, status: int, words: str) -> None:
    async with running_envoy() as envoy:
        answer = await envoy.api.request("POST", "/v3/discovery:clusters", raw=body)

        assert (answer.status, words in str(answer.json["detail"])) == (status, True)


async def test_an_unknown_path_names_the_known_ones() -> None:
    async with running_envoy() as envoy:
        answer = await envoy.ask("listeners")

        assert answer.status == 404
        assert "/v3/discovery:routes" in str(answer.json["detail"])


async def test_a_rejected_version_is_logged_and_not_sent_again() -> None:
    async with running_envoy() as envoy:
        nonce = document(await envoy.ask("clusters"))["nonce"]
        nack: Any = {"response_nonce": nonce, "error_detail": {"message": "too new"}}
        with capture_logs() as logs:
            assert (await envoy.ask("clusters", **nack)).status == 304
            await envoy.add("shop", 1)
            assert names_in(await envoy.ask("clusters", **nack)) == ["shop"]

        assert [x["reason"] for x in logs if x["event"] == REJECTED] == ["too new"]


async def test_an_envoy_that_keeps_its_old_version_is_slowed_down() -> None:
    async with running_envoy() as envoy:
        with capture_logs() as logs:
            for _ in range(5):
                version = await envoy.version("clusters")
                await envoy.ask("clusters", version_info=version)
            assert not logs

            for _ in range(4):
                await envoy.version("clusters")
            assert [x["type"] for x in logs if x["event"] == REJECTED] == ["cluster"]
        slowed = asyncio.create_task(envoy.ask("clusters", ms=60_000))
        await asyncio.sleep(0)  # It takes the connection of the others.
        await envoy.until_held(1)
        await envoy.add("shop", 1)
        assert names_in(await slowed) == ["shop"]


async def test_a_token_sees_only_its_services_and_reads_are_not_audited() -> None:
    async with running_envoy(gate=gate_of("guest", "shop")) as envoy:
        await envoy.add("shop", 1)
        await envoy.add("cafe", 2)
        assert (await envoy.ask("clusters")).status == 401

        envoy.headers = by("shop")
        with capture_logs() as logs:
            assert names_in(await envoy.ask("clusters")) == ["cafe", "shop"]
            assert names_in(await envoy.ask("routes", ALL_ROUTES)) == [ALL_ROUTES]
        assert not logs

        envoy.headers = by("guest")
        assert names_in(await envoy.ask("clusters")) == ["cafe"]
        assert names_in(await envoy.ask("endpoints", "*", "cafe/0")) == [
            "cafe",
            "cafe/0",
        ]
        for kind, name in (("endpoints", "shop/0"), ("routes", ALL_ROUTES)):
            assert (await envoy.ask(kind, "cafe", name)).status == 403


async def test_a_replica_that_has_not_caught_up_answers_nothing() -> None:
    async with running_envoy() as envoy:
        envoy.api.consensus.not_caught_up()

        assert (await envoy.ask("endpoints", "shop")).code == "not_caught_up"


async def test_a_replica_without_a_leader_takes_no_client_back_in_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rest, "LEADER_CHECK_S", 0.01)
    async with running_envoy() as envoy:
        await envoy.add("shop", 1)
        held = await envoy.watching("clusters")
        envoy.api.consensus.silent_leader(3.0)

        assert (await held).status == 304
        answer = await envoy.ask("clusters", ms=60_000, version_info="newer")
        assert answer.code == "no_leader"
        first = await envoy.ask("clusters")
        assert names_in(first) == ["shop"]
        assert first.headers["X-Registry-Age-Ms"] == "3000"


async def test_held_requests_end_when_the_replica_stops() -> None:
    async with running_envoy() as envoy:
        held = await envoy.watching("clusters")
        await envoy.api.server.stop()

        assert (await held).status == 304


async def test_held_request_does_not_outlast_its_signed_token() -> None:
    gate, expires_s = trusting(), time.time() + LIFE_S
    async with running_protocol(RestOnly, gate=gate, has_open_metrics=True) as api:
        envoy = Envoy(api)
        envoy.headers = {"Authorization": f"Bearer {CLUSTER.token(exp=expires_s)}"}
        version, held = (
            await envoy.version("clusters"),
            await envoy.watching("clusters"),
        )
        gate.wall_s = lambda: expires_s - 0.05
        late = await envoy.ask("clusters", ms=300_000, version_info=version)
        gate.wall_s = lambda: expires_s
        await api.cases.register("shop")
        assert (late.status, (await held).status) == (304, 401)
