"""The doctor tells a cluster that has lost its disks from a first installation."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from uuid import uuid4

import pytest
from aiohttp import ClientSession

from registry.diagnosis.client_troubles import (
    CLUSTER_REPLACED,
    FORGOTTEN_AFTER_S,
    WATCHER,
)
from registry.replication.readiness import NEW_FOR_S
from tests.support.api.crowds import run, serving
from tests.support.api.harness import Harness
from tests.support.api.tokens import by, gate_of

Clients = Callable[[Harness], Awaitable[None]]
FOUND = "this cluster is new"


@asynccontextmanager
async def founded(ago_s: float | None = 5.0) -> AsyncIterator[Harness]:
    async with serving() as api:
        api.consensus.began_empty(ago_s)
        yield api


async def miss(api: Harness, method: str, *paths: str) -> None:
    for path in 3 * paths:
        assert (await api.request(method, path)).status == 404


async def generated_ids(api: Harness) -> None:
    await api.add("shop", service_id="started-since")
    await miss(api, "POST", f"/heartbeat/{uuid4()}", f"/heartbeat/{uuid4()}")


async def chosen_ids(api: Harness) -> None:
    await miss(api, "POST", "/heartbeat/shop-1", "/heartbeat/shop-2")


async def passes(api: Harness) -> None:
    await miss(api, "PUT", "/v1/agent/check/pass/a", "/v1/agent/check/pass/b")


async def one_wrong_id(api: Harness) -> None:
    await miss(api, "POST", f"/heartbeat/{uuid4()}")


async def two_tries_of_a_person(api: Harness) -> None:
    for service_id in ("ID", "abc"):
        await api.request("POST", f"/heartbeat/{service_id}")


async def mistakes_of_registered_clients(api: Harness) -> None:
    await api.add("shop", service_id="shop-0")
    await chosen_ids(api)
    await passes(api)


async def ids_that_were_deregistered(api: Harness) -> None:
    for service_id in (str(uuid4()), str(uuid4()), "shop-1", "shop-2"):
        await api.add("shop", service_id=service_id)
        await api.request("DELETE", f"/deregister/{service_id}")
        await miss(api, "POST", f"/heartbeat/{service_id}")


async def clients_that_clean_up_or_renew_first(api: Harness) -> None:
    await miss(api, "PUT", *(f"/v1/agent/service/deregister/{n}" for n in "ab"))
    await miss(api, "PUT", *(f"/eureka/apps/SHOP/{n}" for n in "ab"))


@pytest.mark.slow
@pytest.mark.parametrize("clients", [generated_ids, chosen_ids, passes])
async def test_clients_of_a_former_cluster_are_a_problem(clients: Clients) -> None:
    async with founded() as api:
        await clients(api)
        result = await run(api, "doctor")

    assert result.output.startswith("not all is well"), result.output
    assert FOUND in result.output
    assert "restore a snapshot" in result.output
    assert result.exit_code == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "clients",
    [
        one_wrong_id,
        two_tries_of_a_person,
        mistakes_of_registered_clients,
        ids_that_were_deregistered,
        clients_that_clean_up_or_renew_first,
    ],
)
async def test_a_first_installation_is_well(clients: Clients) -> None:
    async with founded() as api:
        await clients(api)
        result = await run(api, "doctor")

    assert (FOUND in result.output, result.exit_code) == (False, 0), result.output


@pytest.mark.parametrize(
    ("path", "headers"),
    [
        ("/events", {"Last-Event-ID": "0badc0de-7"}),
        ("/services/shop?index=9000", {}),
        ("/services/shop?index=7", {"If-None-Match": '"0badc0de-7"'}),
        ("/v1/health/service/shop?index=9000", {}),
    ],
)
async def test_a_watcher_of_another_cluster_is_evidence(
    path: str, headers: dict[str, str]
) -> None:
    async with founded() as api, ClientSession() as session:
        (await session.get(api.url + path, headers=headers)).close()
        (noted,) = api.context.refusals.troubles.recent(api.context.clock.now_s())

    assert (noted.code, noted.subject) == (CLUSTER_REPLACED, WATCHER)


@pytest.mark.parametrize("ago_s", [None, NEW_FOR_S])
async def test_only_a_new_cluster_collects_evidence(ago_s: float | None) -> None:
    async with founded(ago_s) as api:
        await generated_ids(api)

        assert FOUND not in (await run(api, "doctor")).output


async def test_with_tokens_only_admitted_clients_are_witnesses() -> None:
    async with serving(gate=gate_of("ops")) as api:
        api.consensus.began_empty(5.0)
        await api.request("POST", "/heartbeat/stranger")
        await api.request("POST", "/heartbeat/admitted", headers=by("ops"))
        (noted,) = api.context.refusals.troubles.recent(api.context.clock.now_s())

    assert noted.service_id == "admitted"


async def test_the_evidence_is_forgotten() -> None:
    async with founded() as api:
        await chosen_ids(api)
        troubles, now_s = api.context.refusals.troubles, api.context.clock.now_s()

    assert troubles.recent(now_s)
    assert not troubles.recent(now_s + FORGOTTEN_AFTER_S[CLUSTER_REPLACED])
