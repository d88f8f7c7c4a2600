"""What each protocol notes of its callers."""

import asyncio

import pytest

from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.protocols.xds.frontend import XdsFrontend
from registry.routing.callers import lookups
from tests.support.api.harness import LOOPBACK, running
from tests.support.api.protocols import running_protocol
from tests.support.api.tokens import SHOP, by, gate_of
from tests.support.dns_bed import DnsBed
from tests.support.until import until

CART = {"X-Registry-Caller": "cart"}
GO = {"User-Agent": "Go-http-client/1.1"}
both_paths = pytest.mark.parametrize("plain", [False, True], ids=["fast", "aiohttp"])


async def noted(api, path, headers=None):
    """Return the notes of a read. Those of its cached answer must be the same."""
    found = []
    for _ in range(3):
        await api.get(path, headers)
        found.append([(*what, where) for what, where in api.context.lookups.take()])
    assert found[0] == found[1] == found[2]
    return found[0]


async def services(api, path, headers=None):
    return [each[0] for each in await noted(api, path, headers)]


@both_paths
async def test_headers_decide_the_name_and_address_of_a_caller(plain):
    async with running(plain=plain) as api:
        await api.register(SHOP)
        etag = (await api.get("/services/shop")).headers["ETag"]
        for headers, said, address in (
            ({}, "", LOOPBACK),
            (CART, "cart", LOOPBACK),
            (CART | {"If-None-Match": etag}, "cart", LOOPBACK),
            ({"X-Registry-Caller": "ä" * 300}, "ä" * 255, LOOPBACK),
            ({"X-Forwarded-For": "10.0.0.7:99, 10.0.0.8"}, "", "10.0.0.7"),
            ({"X-Forwarded-For": "::1"}, "", LOOPBACK),
            ({"Via": "1.1 proxy"}, "", ""),
        ):
            found = await noted(api, "/services/shop", headers)
            assert found == [("shop", "read", said, "", address)]
        for headers in (
            {"X-Registry-Caller": "-"},
            {"X-Registry-Page": "1"},
            {"User-Agent": "registry-cli"},
            {"User-Agent": "Prometheus/3.5.0"},
        ):
            assert not await noted(api, "/services/shop", headers)


async def test_only_permitted_requests_are_noted_with_their_token():
    async with running(gate=gate_of("guest")) as api:
        await api.cases.register("cafe")
        for path, way in (("/services/", "read"), ("/route/", "pick")):
            found = await noted(api, f"{path}cafe", by("guest"))
            assert found == [("cafe", way, "", "guest", LOOPBACK)]
            assert not await noted(api, f"{path}shop", by("guest"))
            assert not await noted(api, f"{path}cafe")


async def test_callers_that_share_a_cached_read_are_noted_once_a_round():
    async with running() as api:
        await api.register(SHOP)
        for sent, new in (("aabbc", "abc"), ("abcd", "d")):
            for name in sent:
                await api.get("/services/shop", {"X-Registry-Caller": name})
            taken = api.context.lookups.take(ends_round=False)
            assert [lookup[2] for lookup, _ in taken] == list(new)


async def test_picks_that_find_nothing_are_noted():
    async with running() as api:
        await api.get("/route/a")
        await api.request("POST", "/route", body={"picks": [{"service": "b"}]})
        assert [what[0] for what, _ in api.context.lookups.take()] == ["a", "b"]


async def test_a_cached_read_is_noted_again_when_it_gets_nothing():
    async with running() as api:
        await api.register(SHOP)
        for _ in range(2):
            await api.get("/services/shop")
        await api.request("DELETE", "/deregister/shop-1")
        await api.get("/services/shop")
        assert [*api.context.lookups.take().values()] == [api.context.catalog.index]


@both_paths
@pytest.mark.parametrize(
    ("path", "service"),
    [
        ("/services/shop?index={}", "shop"),
        ("/v1/health/service/SHOP?index={}", "shop"),
        ("/events?service=shop", "shop"),
        ("/events", "*"),
    ],
)
async def test_a_watch_counts_while_it_is_open(plain, path, service):
    async with running_protocol(ConsulFrontend, plain=plain) as api:
        await api.register(SHOP)
        notes, index = api.context.lookups, api.context.catalog.index
        waiting = asyncio.create_task(api.get(path.format(index), CART))
        await until(lambda: api.context.watchers.count)
        way = "watch/consul" if path.startswith("/v1/") else "watch"
        expected = [((service, way, "cart", ""), LOOPBACK)]
        assert [*notes.take()] == [*notes.watches()] == expected
        waiting.cancel()
        await until(lambda: not [*notes.watches()])


@pytest.mark.parametrize(
    ("frontend", "path"),
    [
        (ConsulFrontend, "/v1/catalog/service/"),
        (EurekaFrontend, "/eureka/apps/"),
        (EurekaFrontend, "/eureka/vips/"),
    ],
)
async def test_any_letter_case_counts_for_a_service_that_has_vanished(frontend, path):
    async with running_protocol(frontend) as api:
        await api.register(SHOP | {"name": "Shop"})
        assert await services(api, f"{path}SHOP") == ["Shop"]
        await api.request("DELETE", "/deregister/shop-1")
        assert await services(api, f"{path}SHOP") == ["Shop"]
        assert await services(api, f"{path}shpo") == ["shpo"]
        assert not await services(api, f"{path}no%20name")


async def test_consul_gateway_that_lists_all_services_calls_none_in_particular():
    async with running_protocol(ConsulFrontend) as api:
        assert not await services(api, "/v1/health/service/consul")
        assert await services(api, "/v1/health/service/job", GO) == ["job"]
        for headers, expected in ((GO, "*"), ({"User-Agent": "Java/17"}, "job")):
            await noted(api, "/v1/catalog/services", headers)
            assert await services(api, "/v1/health/service/job", headers) == [expected]


async def test_eureka_client_fetches_everything_but_no_hidden_service():
    async with running_protocol(EurekaFrontend, gate=gate_of("guest")) as api:
        await api.cases.register("shop")
        for path, expected in (("", ["*"]), ("/delta", ["*"]), ("/SHOP", [])):
            assert await services(api, f"/eureka/apps{path}", by("guest")) == expected


async def test_dns_notes_services_and_typos_but_no_other_names():
    bed = DnsBed()
    bed.add("10.0.0.1", name="Web", tags=("prod",))
    for name, expected in {
        "web.service": ["Web"],
        "eu.WEB.service.dc1": ["Web"],
        "_web._tcp": ["Web"],
        "wbe.service": ["wbe"],
        "prod.wbe.service": ["wbe"],
        "prod.internal.service": [],
        "example.wbe.service": [],
        "example.com.service": [],
        "web.service.consul.service": [],
        "_tcp.service": [],
        "consul.service": [],
        "service": [],
        "web.node": [],
        "web": [],
    }.items():
        for _ in range(2):
            bed.ask(f"{name}.consul")
            assert [what[0] for what, _ in bed.lookups.take()] == expected, name


async def test_notes_are_bounded(monkeypatch):
    monkeypatch.setattr(lookups, "MAX_PENDING", 1)
    bed = DnsBed()
    for name in "ab":
        bed.ask(f"{name}.service.consul")
    assert (len(bed.lookups.take()), bed.lookups.dropped) == (1, 1)


async def test_xds_subset_counts_for_its_service():
    async with running_protocol(XdsFrontend) as api:
        body = {"node": {"id": "a-1", "cluster": "a"}, "resource_names": ["shop/0"]}
        await api.request("POST", "/v3/discovery:endpoints", body=body)
        assert [*api.context.lookups.take()] == [(("shop", "read", "a", ""), LOOPBACK)]


def test_an_empty_dns_answer_is_noted_with_its_tag():
    bed = DnsBed()
    bed.add("10.0.0.1")
    for name, tags in {"Leader.web": ["leader"], "_web._eu": ["eu"], "web": []}.items():
        bed.found(f"{name}.service.consul")
        ((lookup, _),) = bed.lookups.take()
        assert lookup[:2] == ("web", lookups.with_tags("dns", tags))
