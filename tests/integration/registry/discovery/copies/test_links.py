"""What `/syncs` accepts of a link, and the pages of `/export`."""

import random
from functools import partial

import orjson
import pytest

from registry.discovery.copies.export import ExportPages, Scope
from registry.http.access.grants import Permission
from registry.protocols.native.messages import export
from registry.state.catalog import limits
from registry.state.catalog.rules import SchemaOf
from tests.integration.registry.sync.datacenter.sites import permit
from tests.support.api.harness import running
from tests.support.api.links import Link
from tests.support.api.tokens import by

REPORT = {"kind": "datacenter", "holder": "test", "ttl_seconds": 60}
BODY = {"name": "shop", "host": "10.0.0.1", "port": 80}
COPY = {"service_id": "a@west", "registration": BODY, "origin": "o", "digest": "d"}
EUREKA = '{"app":"A","instance_id":"a","host_name":"h"%s}'


async def test_wrong_reports_of_a_link_are_refused():
    async with running() as api:
        for field, value in [
            ("kind", "files"),
            ("ttl_seconds", 0),
            ("failover", ["a*b"]),
            ("failover", ["shop@west"]),
            ("order", -1),
            ("partial_error", "x"),
        ]:
            body = REPORT | {field: value}
            answer = await api.request("PUT", "/syncs/@west", body=body)
            assert answer.code == "invalid_field"
            assert answer.json["field"].startswith(field)


async def test_wrong_copies_of_a_link_are_refused_one_by_one():
    wrong = [
        {"service_id": "a"},
        {"service_id": "a@north"},
        {"service_id": "a@north@west"},
        {"registration": BODY | {"name": "shop@north"}},
        {"registration": BODY | {"health_endpoint": "/"}, "trouble": "x"},
        {"status": "draining"},
        {"status": "asleep", "trouble": "x"},
        {"annotations": []},
        {"annotations": {"consul.id": 1}},
        {"annotations": {"consul.origin": "10.0.0.1"}},
        {"annotations": {"stands_for": "b"}},
        {"annotations": {"consul.id": "x" * 20_000}},
        {"annotations": {"consul.ports": "["}},
        {"annotations": {"consul.warning_weight": "1.5"}},
        {"annotations": {"eureka": "{}"}},
        {"annotations": {"eureka": EUREKA % f',"port":{10**30}'}},
    ]
    put = [COPY | one for one in [*wrong, {"annotations": {"eureka": EUREKA % ""}}]]
    async with running() as api:
        answer = await api.request("POST", "/syncs/@west/preview", body={"put": put})
    codes = [remark["code"] for remark in answer.json["remarks"]]
    assert codes == ["invalid_field"] * len(wrong)


async def test_another_sync_is_told_that_the_fields_of_links_do_not_count():
    async with running() as api:
        body = REPORT | {"failover": "anything"}
        answer = await api.request("PUT", "/syncs/west", body=body)
        assert "is no link" in answer.json["warnings"][0]
        put = [COPY | {"service_id": "a", "status": 1, "annotations": {"eureka": "x"}}]
        body = {"term": answer.json["term"], "step": 1, "put": put}
        answer = await api.request("POST", "/syncs/west/copies", body=body)

        assert "no effect" in answer.json["remarks"][0]["warnings"][0]
        assert api.context.catalog.copies.get("a").annotations == ()
        assert "failover" not in (await api.get("/syncs")).json["syncs"][0]


async def test_links_wait_for_the_upgrade():
    async with running(schema=SchemaOf.links - 1) as api:
        answer = await api.request("PUT", "/syncs/@west", body=REPORT)
        assert answer.code == "upgrade_pending"


async def test_the_number_of_links_is_bounded():
    async with running() as api:
        for number in range(limits.MAX_LINKS):
            last = await Link(api, f"d{number}").report()
        answer = await api.request("PUT", "/syncs/@west", body=REPORT)
        assert answer.code == "too_many_syncs"
        await last.report()


async def test_a_link_reserves_no_names():
    async with running() as api:
        body = {"term": (await Link(api).report()).term, "step": 1, "names": []}
        answer = await api.request("POST", "/syncs/@west/names", body=body)
        assert answer.code == "invalid_field"


async def test_any_token_with_the_right_takes_over_or_removes_a_link():
    west = {Permission.LINK: ["west"]}
    async with running() as api:
        permit(api, shop=west, guest=west, policy={Permission.REGISTER: ["*"]})
        first = await Link(api, headers=by("shop")).report()
        await first.put("10.0.0.1")
        await first.report(stopping=True)
        second = await Link(api, headers=by("guest")).report(stopping=False)
        assert second.term > first.term
        await second.report(stopping=True)

        remove = partial(api.request, "DELETE")
        answer = await remove("/syncs/west", headers=by("ops"))
        assert "that datacenter is @west" in answer.json["detail"]
        assert (await remove("/syncs/@west", headers=by("policy"))).status == 403
        assert (await remove("/syncs/@west", headers=by("shop"))).json["removed"] == 1


@pytest.mark.parametrize("query", ["cursor=x", "cursor=W10=", "service=a@west"])
async def test_wrong_options_of_the_export_are_refused(query):
    async with running() as api:
        assert (await api.get(f"/export?{query}")).code == "invalid_field"


@pytest.mark.parametrize("remembered", [6, 1_000])
async def test_small_pages_between_writes_add_up_to_the_catalog(remembered):
    dice, scope = random.Random(remembered), Scope(("*",), ("a*", "b"))
    async with running() as api:
        context, cursor, got, completed = api.context, None, {}, 0
        context.watch._max_remembered = remembered
        render = export.AddressRenderer(context.catalog).render
        lane = context.pacer.lane("export")
        pages = ExportPages(context.catalog, context.watch, lane, render, page_bytes=1)
        for step in range(400):
            name, number = dice.choice(["a", "ab", "b", "c"]), dice.randint(1, 2)
            if step % 50 < 12:
                await api.add(name, number, version=str(step), exclusive=False)
            elif step % 50 < 15:
                await api.request("DELETE", f"/deregister/{name}-{number}")
            elif step % 50 < 18:  # One entry with several changes.
                verb = dice.choice(["drain", "undrain"])
                await api.request("POST", f"/hosts/10.0.0.{number}/{verb}")
            if step % 2:
                continue
            page = await pages.page("c", scope, cursor)
            cursor, got = page.cursor, {} if page.is_first else got
            for one in map(orjson.loads, page.addresses):
                got[one["name"], one["host"], one["port"]] = one
            if page.is_complete:
                completed += 1
                keys = filter(
                    lambda key: key[0] != "c", context.catalog.instances.own_keys()
                )
                wanted = {key: orjson.loads(render(key)) for key in keys}
                assert {k: v for k, v in got.items() if v["instances"]} == wanted
    assert completed > 8
