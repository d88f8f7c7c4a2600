"""Clients of Consul at different loopback addresses."""

import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

import orjson
import pytest
from aiohttp import ClientSession, ClientTimeout, TCPConnector
from multidict import CIMultiDict

from registry.model import Instance, Registration
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.views import Catalog
from tests.support.api.consul import running_consul
from tests.support.api.harness import Answer, Harness

A, B, C = "127.0.0.1", "127.0.0.2", "127.0.0.3"
REPLICAS = ("a", "b", "c")
TTL = {"TTL": "10s"}
needs_addresses = pytest.mark.skipif(
    sys.platform != "linux", reason="elsewhere loopback has only one address"
)


class Consul:
    """One replica, and the requests of any machine to it."""

    # The default of ``consul_api``: see the fixture ``both_schemas``.
    is_finalized = True

    def __init__(self, api: Harness) -> None:
        self.api = api
        self.catalog: Catalog = api.cases.machine.catalog

    async def put(
        self,
        path: str,
        body: object = None,
        *,
        at: str = A,
        headers: Mapping[str, str] | None = None,
    ) -> Answer:
        """Send a request from the machine ``at``, without a content type."""
        is_raw = body is None or isinstance(body, bytes)
        async with (
            ClientSession(
                connector=TCPConnector(local_addr=(at, 0)),
                timeout=ClientTimeout(total=20.0),
                skip_auto_headers=["Content-Type"],
            ) as session,
            session.put(
                f"{self.api.url}/v1/{path}",
                data=body if is_raw else orjson.dumps(body),
                headers=headers,
            ) as response,
        ):
            sent = CIMultiDict(response.headers)
            return Answer(response.status, sent, await response.read())

    async def ok(self, path: str, body: object = None, **options: Any) -> Answer:
        """Send a request that must succeed."""
        answer = await self.put(path, body, **options)
        assert answer.status == 200, answer.body
        return answer

    async def register(
        self, at: str = A, headers: Mapping[str, str] | None = None, **fields: object
    ) -> None:
        """Register ``web`` at port 80."""
        body = {"Name": "web", "Port": 80, **fields}
        await self.ok("agent/service/register", body, at=at, headers=headers)

    async def get_at(self, at: str, path: str) -> Any:
        """Read in the name of another machine."""
        return await self.get(path, {"X-Forwarded-For": at})

    async def get(self, path: str, headers: Mapping[str, str] | None = None) -> Any:
        """Return the document of a read that must succeed."""
        answer = await self.api.get(f"/v1/{path}", headers)
        assert answer.status == 200, answer.body
        return orjson.loads(answer.body)

    async def passing(self, name: str = "web", options: str = "") -> list[str]:
        found = await self.get(f"health/service/{name}?passing{options}")
        return [entry["Service"]["ID"] for entry in found]

    async def warnings(self, name: str = "web") -> list[str]:
        """Return the warnings that ``registry why`` shows."""
        answer = await self.api.get(f"/why?q={name}")
        findings = orjson.loads(answer.body)["findings"]
        return [found["text"] for found in findings if found["code"] == "warned"]

    def instances(self, name: str = "web") -> tuple[Instance, ...]:
        view = self.catalog.service(name)
        return () if view is None else tuple(view.every())

    def statuses(self, name: str = "web") -> dict[str, str]:
        """Return the status of each instance, by its host."""
        return {i.registration.host: i.status.value for i in self.instances(name)}

    def only(self, name: str = "web") -> Registration:
        """Return the registration of a service that has exactly one."""
        (instance,) = self.instances(name)
        assert instance.registrations == 1
        return instance.registration

    def check_ids(self) -> list[str]:
        return [check.id for check in self.only().checks]


@asynccontextmanager
async def consul_api(
    *, is_finalized: bool | None = None, **options: Any
) -> AsyncIterator[Consul]:
    is_new = Consul.is_finalized if is_finalized is None else is_finalized
    schema = SCHEMA if is_new else SchemaOf.separate_instances - 1
    async with running_consul(schema=schema, **options) as api:
        yield Consul(api)
