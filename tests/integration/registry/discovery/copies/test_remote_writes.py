"""Nothing here changes the instance of another datacenter but its link."""

import orjson
import pytest

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.protocols.eureka import stored
from registry.protocols.eureka.frontend import EurekaFrontend
from tests.support.api.harness import running
from tests.support.api.key_tokens import entry, gate_with
from tests.support.api.links import Link
from tests.support.api.tokens import bearer

FILE = entry("ops", admin=True) + entry("shop", register=["*"], discover=["*"])
OPS = bearer("ops")
AT = {"host": "10.0.0.9", "port": 80}
BY_NAME = (
    ("POST", "/register", AT | {"name": "shop@west"}),
    ("POST", "/register", AT | {"name": "shop", "service_id": "a@west"}),
    ("POST", "/services/shop@west/dismiss", None),
    ("PUT", "/services/shop@west/expectation", {"min": 1}),
    ("DELETE", "/services/shop@west/expectation", None),
)
BY_ID = (
    ("POST", "/heartbeat/{}", None),
    ("POST", "/heartbeat/{}", {"status": "unhealthy"}),
    ("DELETE", "/deregister/{}", None),
    ("POST", "/instances/{}/drain", None),
    ("POST", "/instances/{}/undrain", None),
)


def refusal(answer):
    assert "only the link @west changes" in answer.json["detail"], answer.json
    return answer.status, answer.code


@pytest.mark.parametrize("client", ["", "shop", "ops"])
async def test_writes_get_a_refusal_that_names_the_link(client):
    async with running(gate=gate_with(FILE) if client else None) as api:
        west = await Link(api, headers=OPS).report(failover=["*"])
        service_id, index = await west.put("10.1.0.1"), api.context.catalog.index
        headers = bearer(client) if client else None
        for method, path, body in BY_NAME:
            answer = await api.request(method, path, body=body, headers=headers)
            assert refusal(answer) == (400, "invalid_field"), path
        for method, path, body in BY_ID:
            path = path.format(service_id)
            answer = await api.request(method, path, body=body, headers=headers)
            assert refusal(answer) == (409, "remote_instance"), path
        for target, status in (
            (f"shop@west/{service_id}", 400),
            (f"shop/{service_id}", 409),
            ("shop/10.1.0.1:80", 409),
        ):
            path, body = f"/breakers/{target}/force-open", {"reason": "slow"}
            answer = await api.request("POST", path, body=body, headers=OPS)
            assert refusal(answer)[0] == status
        assert api.context.catalog.index == index
        # Without a link, such an id is as unknown as it has always been.
        unknown = await api.request("POST", "/heartbeat/user@host", headers=headers)
        assert unknown.code == "unknown_service_id"


async def test_short_id_never_means_a_remote_instance():
    said = {"app": "SHOP", "instance_id": "i-1", "host_name": "h", "alias": "a"}
    item = {"annotations": {stored.ANNOTATION: orjson.dumps(said).decode()}}
    async with running(protocols=[EurekaFrontend]) as api:
        await (await Link(api).report()).put("10.1.0.1", item=item)
        for method, path, body in BY_ID:
            answer = await api.request(method, path.format("shop~h"), body=body)
            # This tells an instance of ours with that id to register again.
            assert answer.code == "unknown_service_id", path


async def test_hosts_machines_and_exclusive_addresses_are_only_ours():
    async with running(settings=RegistrationDefaults(60, exclusive=True)) as api:
        west = await Link(api).report(failover=["*"])
        copy = await west.put("10.0.0.1")

        async def remote():
            paths = ("/services/shop?status=all", "/services/shop@west?status=all")
            return [(await api.get(path)).json["instances"] for path in paths]

        before = await remote()
        nothing = (await api.request("POST", "/hosts/10.0.0.1/drain")).json
        assert nothing["drained"] == 0
        assert "only the link @west" in nothing["warnings"][1]
        assert (await api.get("/machines?hosts")).json["machines"] == []
        assert (await api.get("/machines/10.0.0.1")).code == "unknown_machine"

        await api.add("web", exclusive=True)
        drained = (await api.request("POST", "/hosts/10.0.0.1/drain")).json
        assert (drained["drained"], drained["none_healthy"]) == (1, ["web"])
        await api.request("PUT", "/machines/10.0.0.1/maintenance")
        machine = (await api.get("/machines/10.0.0.1")).json
        assert [one["service_id"] for one in machine["instances"]] == ["web-1"]
        assert await remote() == before

        await west.remove(copy)
        await west.put("10.0.0.1", exclusive=True)
        assert [len(found) for found in await remote()] == [1, 1]
        assert (await api.get("/instances/web-1")).json["status"] == "draining"
        assert (await api.get("/services/shop")).json["instances"]


async def test_drain_of_ours_is_told_as_such_and_does_not_show_on_a_stand_in():
    async with running() as api:
        await api.add("shop")
        west = await Link(api).report(failover=["*"])
        await west.put("10.0.0.1")
        await west.put("10.1.0.2")
        drained = (await api.request("POST", "/hosts/10.0.0.1/drain")).json
        assert drained["none_healthy"] == ["shop"]
        await api.request("DELETE", "/deregister/shop-1")
        found = (await api.get("/services/shop?status=all")).json["instances"]
        assert found
        assert not any("drain" in one for one in found)
