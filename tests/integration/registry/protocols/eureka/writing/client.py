"""A client of Eureka's writes, which also looks into the catalog."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from registry.model import Instance, ServiceId, Status
from registry.protocols.eureka.stored import Original, original_of
from registry.state.catalog.commands import Expire, Expiry
from tests.support.api.eureka import instance_body, running_eureka
from tests.support.api.harness import Answer, Harness

APP = "/eureka/apps/SHOP"
INSTANCE = f"{APP}/shop-1"
OUR_ID = ServiceId("shop~shop-1")
PROBED = {
    "metadata": {"registry.check": "true"},
    "healthCheckUrl": "http://10.0.0.1:8080/health",
}

Headers = dict[str, str] | None


class Eureka:
    """What needs no id is about the instance ``shop-1`` of ``SHOP``."""

    def __init__(self, api: Harness) -> None:
        self.api = api
        self.catalog = api.cases.machine.catalog

    async def post(self, headers: Headers = None, **fields: Any) -> Answer:
        path = f"/eureka/apps/{fields.get('app') or 'SHOP'}"
        body = instance_body(**fields)
        return await self.api.request("POST", path, body=body, headers=headers)

    async def register(self, headers: Headers = None, **fields: Any) -> None:
        answer = await self.post(headers, **fields)
        assert (answer.status, answer.body) == (204, b"")

    async def put(self, more: str = "", headers: Headers = None) -> int:
        return (await self.api.request("PUT", INSTANCE + more, headers=headers)).status

    async def delete(self, more: str = "") -> int:
        return (await self.api.request("DELETE", INSTANCE + more)).status

    async def expire(self) -> None:
        lease = self.catalog.lease(OUR_ID)
        assert lease is not None
        item = Expiry(OUR_ID, lease.registration.generation, lease.renewed_at, 90.0)
        await self.api.cases.propose(Expire(items=(item,), at_ms=1))

    @property
    def instance(self) -> Instance:
        found = self.catalog.instance(OUR_ID)
        assert found is not None
        return found

    @property
    def status(self) -> Status:
        return self.instance.status

    @property
    def original(self) -> Original:
        found = original_of(self.instance.registration)
        assert found is not None
        return found

    def was_ever_listed(self, name: str = "shop") -> bool:
        return any(
            line.after == Status.HEALTHY for line in self.catalog.history.of(name)
        )


@asynccontextmanager
async def eureka_api(**options: Any) -> AsyncIterator[Eureka]:
    async with running_eureka(**options) as api:
        yield Eureka(api)
