"""What the reads show."""

from urllib.parse import quote

from registry.config.settings import Config
from tests.integration.registry.protocols.consul.reading.reader import (
    TTL,
    Reader,
    reader,
)
from tests.support.api.tokens import SHOP

QUICK = Config(request_deadline_seconds=0.01)
LISTS = (
    "health/service/web", "health/checks/web", "health/state/any", "catalog/nodes",
    "health/node/10.0.0.1", "catalog/service/web", "catalog/services",
    "catalog/node/10.0.0.1", "agent/services", "agent/checks", "agent/service/web-1",
    "agent/health/service/name/web", "agent/health/service/id/web-1",
)  # fmt: skip


async def checks(consul: Reader, name: str) -> dict[str, tuple[str, str]]:
    found = await consul.json(f"health/checks/{name}")
    return {check["CheckID"]: (check["Status"], check["Output"]) for check in found}


async def test_an_instance_of_our_own_api_has_a_check_that_follows_its_status() -> None:
    more = {"zone": "z1", "version": "2", "weight": 7, "metadata": {"n": 1, "b": True}}
    async with reader() as consul:
        await consul.api.register(SHOP | more)
        (entry,) = await consul.json("health/service/shop?passing")
        await consul.api.request("POST", "/instances/shop-1/drain")

        assert await consul.json("health/service/shop?passing=1") == []
        assert await consul.ids("health/service/shop?passing=false") == ["shop-1"]
        assert await checks(consul, "shop") == {
            "service:shop-1": ("critical", "drained")
        }

    service, (check,) = entry["Service"], entry["Checks"]
    assert service["Meta"] == {"n": "1", "b": "true", "zone": "z1", "version": "2"}
    assert (service["Tags"], service["Weights"]["Passing"]) == ([], 7)
    assert (check["Node"], check["ServiceID"]) == (entry["Node"]["Node"], "shop-1")
    assert service["ModifyIndex"] >= service["CreateIndex"] > 0


async def test_reports_maintenance_and_drains_are_checks() -> None:
    async with reader() as consul:
        await consul.register("web-1", Check=TTL)
        assert await checks(consul, "web") == {"service:web-1": ("passing", "")}
        await consul.put("agent/check/pass/service:web-1?note=fine")
        assert await checks(consul, "web") == {"service:web-1": ("passing", "fine")}
        await consul.put("agent/check/warn/service:web-1?note=slow")
        assert await consul.json("health/service/web?passing") == []
        assert len(await consul.json("health/state/warning")) == 1
        assert (await consul.get("agent/health/service/name/web")).status == 429
        await consul.put("agent/check/fail/service:web-1?note=down")
        assert await checks(consul, "web") == {"service:web-1": ("critical", "down")}

        await consul.put("agent/check/pass/service:web-1")
        await consul.put("agent/service/maintenance/web-1?enable=true&reason=disk")
        (failing,) = await consul.json("health/state/critical")
        assert failing["CheckID"] == "_service_maintenance:web-1"
        assert failing["Notes"] == "disk"
        await consul.api.request("POST", "/instances/web-1/drain")
        found = await checks(consul, "web")
        assert found["_registry_status:web-1"] == ("critical", "drained")
        text = await consul.get("agent/health/service/id/web-1?format=text")
        assert (text.status, text.body) == (503, b"critical")


async def test_no_answer_has_a_null_a_secret_or_the_origin() -> None:
    check = {
        "HTTP": "http://10.0.0.1:80/health?key=secret",
        "Interval": "10s",
        "Method": "POST",
        "Header": {"Authorization": ["secret"]},
        "Body": "secret",
    }
    async with reader() as consul:
        await consul.register("web-1", Check=check | {"Status": "passing"})
        for path in LISTS:
            body = (await consul.get(path)).body

            assert b"web" in body or b"10.0.0.1" in body
            assert not any(word in body for word in (b"null", b"secret", b"127.0.0.1"))
            assert await consul.json(f"{path}?pretty") == await consul.json(path)


async def test_options_select_instances() -> None:
    node = {"Node": "N3", "Address": "10.0.0.3", "NodeMeta": {"rack": "r1"}}
    async with reader() as consul:
        await consul.register("web-1", Tags=["a", "B"], Meta={"env": "prod"})
        await consul.register("web-2", Tags=["a"])
        service = {"ID": "web-3", "Service": "web", "Port": 80}
        await consul.put("catalog/register", {**node, "Service": service})
        prod = quote('Service.Meta.env == "prod"')

        assert await consul.ids("health/service/web?tag=a") == ["web-1", "web-2"]
        assert await consul.ids("health/service/web?tag=A&tag=b") == ["web-1"]
        assert await consul.ids(f"health/service/web?filter={prod}") == ["web-1"]
        assert await consul.ids("health/service/web?node-meta=rack:r1") == ["web-3"]
        assert await consul.json("catalog/services") == {"web": ["B", "a"]}
        assert await consul.json("catalog/services?filter=ServicePort==1") == {}
        assert [*(await consul.json("catalog/node/n3"))["Services"]] == ["web-3"]
        assert await consul.json("catalog/node/n4") is None
        assert [*await consul.json("agent/services?filter=B in Tags")] == ["web-1"]
        assert await consul.json("health/service/no such name") == []


async def test_a_name_stands_for_all_its_spellings() -> None:
    async with reader() as consul:
        await consul.register("Web-1")
        assert await consul.ids("health/service/WEB") == ["Web-1"]
        assert await consul.ids("health/service/web") == ["Web-1"]

        await consul.register("web-2")
        assert await consul.ids("health/service/web") == ["Web-1", "web-2"]
        assert await consul.ids("health/service/WEB") == ["Web-1", "web-2"]


async def test_the_agent_shows_each_registration_and_prefers_the_clients_own() -> None:
    async with reader() as consul:
        for host in ("10.0.0.1", "10.0.0.2"):
            consul.headers = {"X-Forwarded-For": host}
            await consul.register("web-0", Address=host, Check=TTL)
        await consul.register("web-9", Address="10.0.0.2")

        assert await consul.ids("health/service/web") == ["web-0", "web-0", "web-9"]
        for host in ("10.0.0.1", "10.0.0.2"):
            consul.headers = {"X-Forwarded-For": host}
            services = await consul.json("agent/services")
            assert (len(services), services["web-0"]["Address"]) == (2, host)
            assert (await consul.json("agent/service/web-0"))["Address"] == host
            assert (await consul.json("agent/checks"))["service:web-0"]["Node"] == host


async def test_a_replica_that_has_not_caught_up_never_answers_an_empty_list() -> None:
    async with reader() as consul:
        consul.api.consensus.not_caught_up()
        for path in LISTS:
            assert (await consul.get(f"{path}?stale=")).status == 503
        assert await consul.json("status/leader") == ""


async def test_the_headers_tell_of_a_silent_leader() -> None:
    async with reader(config=QUICK) as consul:
        assert await consul.json("status/leader") == "a.invalid:8100"
        consul.api.consensus.silent_leader(2.5)
        headers = (await consul.get("catalog/services")).headers

        assert headers["X-Consul-KnownLeader"] == "false"
        assert headers["X-Consul-LastContact"] == "2500"
        assert (await consul.get("catalog/services?consistent")).status == 503
        assert (await consul.get("catalog/services?max_stale=1s")).status == 503


async def test_each_node_has_an_id_of_its_own_on_all_paths() -> None:
    async with reader() as consul:
        for service_id in ("web-1", "web-2"):
            await consul.register(service_id)

        ids = [e["Node"]["ID"] for e in await consul.json("health/service/web")]
        assert ids == [e["ID"] for e in await consul.json("catalog/service/web")]
        assert len(set(filter(None, ids))) == 2
        assert b"slash" in (await consul.get("catalog/services/")).body
