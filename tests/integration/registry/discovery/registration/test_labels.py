"""Each row of the table of labels is stored, filtered and shown everywhere.

After a new row, these tests name the places that do not follow the table by themselves.
"""

import asyncio
import json

import pytest

from registry.client import AsyncRegistry
from registry.client.asking.queries import RouteOptions
from registry.client.presence.claim import Claim, Details
from registry.protocols.consul.frontend import ConsulFrontend
from registry.support.names.labels import LABEL_NAMES
from tests.support.api.eureka import instance_body, running_eureka
from tests.support.api.harness import running
from tests.support.command_line import run

pytestmark = pytest.mark.parametrize("label", LABEL_NAMES)


async def register_two(api, label):
    for port, text in ((1, "blue"), (2, "green")):
        body = {"name": "web", "host": "10.0.0.1", "port": port, label: text}
        assert (await api.register(body)).status == 200


async def test_lists_and_picks_filter_by_it_and_show_it(label):
    async with running() as api:
        await register_two(api, label)
        listed = await api.get(f"/services/web?{label}=green")
        picks = [await api.get(f"/route/web?{label}=green") for _ in range(2)]
        targets = await api.get(f"/sd/prometheus?{label}=green")
        document = await api.get("/openapi.json")

    assert [(i["port"], i[label]) for i in listed.json["instances"]] == [(2, "green")]
    assert [pick.json["instance"][label] for pick in picks] == ["green", "green"]
    (target,) = json.loads(targets.body)
    assert target["labels"][f"__meta_registry_{label}"] == "green"
    schemas = document.json["components"]["schemas"]
    for name in ("Registration", "Pick", "Instance", "PickedInstance"):
        assert label in schemas[name]["properties"], name


async def test_consul_and_eureka_have_it_in_their_metadata(label):
    async with running(protocols=[ConsulFrontend]) as api:
        await register_two(api, label)
        service = {"Name": "db", "Address": "10.0.0.2", "Meta": {label: "red"}}
        await api.request("PUT", "/v1/agent/service/register", body=service)
        from_consul = await api.get("/services/db")
        in_consul = await api.get("/v1/agent/services")
    async with running_eureka() as api:
        await register_two(api, label)
        shop = instance_body(metadata={label: "red"})
        await api.request("POST", "/eureka/apps/SHOP", body=shop)
        from_eureka = await api.get("/services/shop")
        in_eureka = await api.get("/eureka/apps/WEB")

    assert from_consul.json["instances"][0][label] == "red"
    assert {one["Meta"][label] for one in in_consul.json.values()} >= {"blue", "green"}
    assert from_eureka.json["instances"][0][label] == "red"
    assert f"<{label}>green</{label}>".encode() in in_eureka.body


async def test_the_command_line_and_the_client_know_it(label):
    async with running() as api:
        words = ("register", "web", "10.0.0.1", "80", f"--{label}", "green")
        await asyncio.to_thread(run, api.url, *words)
        table = await asyncio.to_thread(run, api.url, "services", "web")
        async with AsyncRegistry(api.url) as client:
            (instance,) = await client.discover("web")

    assert "green" in table.stdout
    assert getattr(instance, label) == "green"
    assert label in Claim.__struct_fields__
    assert label in Details.__annotations__
    assert label in RouteOptions.__annotations__
