"""How our API shows the services of other datacenters, and those that fail over."""

import asyncio

import pytest

from tests.support.api.harness import running
from tests.support.api.links import Link
from tests.support.api.streams import watching
from tests.support.until import until

DATACENTER, AGE = "X-Registry-Datacenter", "X-Registry-Link-Age-Ms"
CUT = {"source_error": "no answer", "source_age_seconds": 5}
ALL = {"failover": ["*"]}


def hosts(answer):
    return sorted(one["host"] for one in answer.json["instances"])


def names(answer, field="services"):
    return sorted({one["service_name"] for one in answer.json[field]})


async def three_datacenters(api):
    await api.add("web")
    west, north = await Link(api).report(), await Link(api, "north").report()
    await west.put("10.1.0.1")
    await north.put("10.2.0.1")
    return west, north


@pytest.mark.parametrize("name", ["shop@west", "shop%40west"])
async def test_every_read_takes_a_remote_service(name):
    async with running() as api:
        west = await Link(api).report()
        blue = await west.put("10.1.0.1", tags=["blue"])
        await west.put("10.1.0.2", item={"trouble": "ill", "status": "draining"})

        async def get(path):
            reading = f"GET {path} HTTP/1.1\r\nHost: x\r\n".encode()
            answer = await api.send(reading)  # A client would decode the name.
            assert answer.status == 200, answer.body
            assert b"warnings" not in answer.body
            return answer

        for rest, count in (("?tag=blue", 1), ("?status=all", 2), ("/routing", 2)):
            answer = await get(f"/services/{name}{rest}")
            assert (len(hosts(answer)), answer.headers[DATACENTER]) == (count, "west")
        assert (await get(f"/services/{name}/registrations")).json["total"] == 2
        at = await get(f"/services/{name}/registrations?address=10.1.0.1:80")
        assert at.json["total"] == 1
        assert len((await get(f"/services/{name}/history")).json["history"]) == 2
        assert names(await get(f"/history?service={name}"), "history") == ["shop@west"]
        assert len((await get(f"/sd/prometheus?service={name}")).json) == 2
        assert (await get(f"/breakers?service={name}")).json == {"breakers": []}
        path = f"/instances/{blue.replace('@', name[4:-4])}"
        assert (await get(path)).json["datacenter"] == "west"
        await west.remove(blue)
        assert (await api.get(path)).code == "unknown_service_id"


async def test_datacenter_without_a_link_gets_a_warning():
    async with running() as api:
        await Link(api).report()
        text = "there is no link to the datacenter wset; there is one to west"
        for path in (
            "/services/shop@wset",
            "/services/shop@wset/routing",
            "/services/shop@wset/history",
            "/route/shop@wset",
            "/services?datacenter=wset",
            "/history?service=shop@wset",
        ):
            assert (await api.get(path)).json["warnings"] == [text], path
        targets = await api.get("/sd/prometheus?datacenter=wset")
        assert targets.headers["X-Registry-Warning"] == text
        async with watching(api, "?service=shop@wset") as watcher:
            assert text.encode() in watcher.head
        for path, hint in (
            ("/services/shop@dc1", "it is our own"),
            ("/services/shop?datacenter=wset", "write NAME@DATACENTER"),
            ("/history?service=shop&datacenter=wset", "write service=NAME@"),
        ):
            assert hint in (await api.get(path)).json["warnings"][0]


async def test_a_request_for_a_linked_datacenter_never_gets_our_own_data():
    async with running() as api:
        await Link(api).report()
        body = {"name": "shop", "host": "10.0.0.1", "port": 80}
        answers = [
            await api.get("/services/shop?datacenter=west"),
            await api.get("/route/shop?dc=West"),
            await api.get("/services?dc=west"),
            await api.get("/history?service=shop&datacenter=west"),
            await api.request("POST", "/register?dc=west", body=body),
        ]
        assert {one.code for one in answers} == {"invalid_field"}
        assert all("NAME@west" in one.json["detail"] for one in answers)
        assert api.context.catalog.instances.count == 0
        assert (await api.get("/?datacenter=west")).status == 200


@pytest.mark.parametrize(
    ("query", "added"),
    [
        ("", []),
        ("datacenter=west", ["shop@west"]),
        ("datacenter=west&datacenter=north", ["shop@north", "shop@west"]),
        ("datacenter=*", ["shop@north", "shop@west"]),
    ],
)
async def test_lists_of_all_add_the_datacenters_that_are_asked_for(query, added):
    async with running() as api:
        west, north = await three_datacenters(api)
        wanted = [*added, "web"]
        assert names(await api.get(f"/services?{query}")) == wanted
        assert names(await api.get(f"/history?{query}"), "history") == wanted
        labels = [t["labels"] for t in (await api.get(f"/sd/prometheus?{query}")).json]
        assert [one["__meta_registry_service"] for one in labels] == wanted
        there = [one.get("__meta_registry_datacenter", "") for one in labels]
        assert there == [name.partition("@")[2] for name in wanted]

        async def change(number):
            await west.put(f"10.1.0.{number}")
            await north.put(f"10.2.0.{number}")
            await api.add("web", number)

        async with watching(api, f"?{query}") as live:
            await live.until(lambda p: p.listed("web"))
            first_id = live.picture.last_id
            await change(2)
            await live.until(lambda p: len(p.listed("web")) == 2)
        assert [key[0] for key in sorted(live.picture.instances)][::2] == wanted
        async with watching(api, f"?{query}", first_id) as resumed:
            await resumed.until(lambda p: p.listed("web"))
        assert [key[0] for key in sorted(resumed.picture.instances)] == wanted


async def test_pages_go_on_after_a_long_remote_name():
    async with running() as api:
        west = await Link(api).report()
        await west.put("10.1.0.1", name="a" * 128, id="a")
        await api.add("web")
        after = (await api.get("/services?datacenter=*&limit=1")).json["next"]
        assert names(await api.get(f"/services?datacenter=*&after={after}")) == ["web"]


async def test_blocking_list_of_all_waits_only_for_its_datacenters():
    async with running() as api:
        west, north = await three_datacenters(api)
        index = (await api.get("/services")).headers["X-Registry-Index"]
        ours, of_west, of_all = (
            asyncio.create_task(api.get(f"/services?index={index}{more}"))
            for more in ("", "&datacenter=west", "&datacenter=*")
        )
        await until(lambda: api.context.watchers.count == 3)
        await north.put("10.2.0.2", name="cart")
        assert "cart@north" in names(await of_all)
        await west.put("10.1.0.2", name="cart")
        assert "cart@west" in names(await of_west)
        await api.add("cart")
        assert names(await ours) == ["cart", "web"]


async def test_failed_over_service_is_in_lists_but_is_no_target():
    async with running() as api:
        await api.add("shop", initial_status="starting")
        await (await Link(api).report(**ALL)).put("10.1.0.1")
        counts = {"service_name": "shop", "instances": 2, "healthy": 1}
        listed = (await api.get("/services")).json["services"]
        assert listed == [counts | {"failed_over_to": "west"}]
        for query in ("", "?service=shop"):
            found = (await api.get(f"/sd/prometheus{query}")).json
            assert [one["targets"] for one in found] == [["10.0.0.1:80"]]


async def test_blocking_query_and_etag_follow_a_failover():
    async with running() as api:
        west, north = Link(api), Link(api, "north")
        await west.report(**ALL, order=1)
        await north.report(**ALL, order=2)
        last = await api.get("/services/shop?index=0")
        for change, wanted, there in (
            (lambda: north.put("10.2.0.1"), ["10.2.0.1"], "north"),
            (lambda: north.put("10.2.0.2"), ["10.2.0.1", "10.2.0.2"], "north"),
            (lambda: west.put("10.1.0.1"), ["10.1.0.1"], "west"),
            (lambda: api.add("shop"), ["10.0.0.1"], None),
            (lambda: api.request("DELETE", "/deregister/shop-1"), ["10.1.0.1"], "west"),
            (lambda: west.report(), ["10.2.0.1", "10.2.0.2"], "north"),
            (lambda: north.report(), [], None),
        ):
            condition = {"If-None-Match": last.headers["ETag"]}
            assert (await api.get("/services/shop", condition)).status == 304
            path = f"/services/shop?index={last.headers['X-Registry-Index']}"
            waiting = asyncio.create_task(api.get(path))
            await until(lambda: api.context.watchers.count == 1)
            await change()
            last = await waiting
            for answer in (last, await api.get("/services/shop", condition)):
                assert (hosts(answer), answer.headers.get(DATACENTER)) == (
                    wanted,
                    there,
                )


@pytest.mark.parametrize("query", ["", "?service=shop"])
async def test_watchers_see_a_failover_with_its_causes(query):
    async with running() as api:
        west, north = Link(api), Link(api, "north")
        await west.report(**ALL, order=2)
        await north.report(**ALL, order=1)
        ill = {"trouble": "time-out", "status": "unhealthy"}
        async with watching(api, query) as live:
            await live.until(lambda p: p.last_id)

            async def sees(change, listed, gone):
                """A stream that resumes from before the change must see the same."""
                last_id, seen = live.picture.last_id, len(live.picture.events)
                await change
                index = api.context.catalog.index
                await live.until(lambda p: p.index >= index)
                assert {host for host, _ in live.picture.listed("shop")} == listed
                async with watching(api, query, last_id) as resumed:
                    await resumed.until(lambda p: p.index >= index)
                events = live.picture.events[seen:]
                assert resumed.picture.events == events
                ended = [event.data for event in events if event.kind == "gone"]
                assert {one["host"]: one["cause"] for one in ended} == gone

            await sees(west.put("a"), {"a"}, {})
            await sees(west.put("b"), {"a", "b"}, {})
            cause = "reported unhealthy by its source: time-out"
            await sees(west.put("b", item=ill), {"a"}, {"b": cause})
            await sees(west.put("c"), {"a", "c"}, {})
            await sees(west.put("c", id="c2", tags=["blue"]), {"a", "c"}, {})
            await sees(west.remove("c2@west"), {"a", "c"}, {})
            # One of ours takes the address of a stand-in, and gives it back.
            await sees(api.add("shop", host="c", initial_status="starting"), {"a"}, {})
            assert "datacenter" not in live.picture.instances["shop", "c", 80]
            await sees(api.request("DELETE", "/deregister/shop-1"), {"a", "c"}, {})
            cause = "deregistered: the source of the sync @west no longer has it"
            await sees(west.remove("shop-c-80@west"), {"a"}, {"c": cause})
            await sees(north.put("n"), {"n"}, {"a": "failed over to north"})
            cause = "no longer failed over to north"
            await sees(api.add("shop", host="h"), {"h"}, {"n": cause})
            leaving = api.request("DELETE", "/deregister/shop-1")
            await sees(leaving, {"n"}, {"h": "deregistered"})


async def test_answers_show_the_age_of_a_link_that_is_not_current(monkeypatch):
    async with running() as api:
        await api.add("shop")
        west = await Link(api).report(**ALL)
        await west.put("10.1.0.1")
        paths = ("/services/shop", "/services/shop@west", "/services/shop/routing")
        paths += ("/route/shop", "/route/shop@west")

        async def ages():
            answers = [await api.get(path) for path in (*paths, "/services") * 2]
            picks = {"picks": [{"service": "shop"}]}
            answers.append(await api.request("POST", "/route", body=picks))
            assert not any("X-Registry-Age-Ms" in one.headers for one in answers)
            return {int(one.headers.get(AGE, 0)) // 1_000_000 for one in answers}

        assert await ages() == {0}  # The bytes of our own instances are cached.
        await api.request("DELETE", "/deregister/shop-1")
        assert await ages() == {0}
        for age in (1, 2):
            await west.report(**ALL, **CUT | {"source_age_seconds": age * 1_000})
            assert await ages() == {age}
        await west.report(**ALL)
        assert AGE not in (await api.get(paths[0])).headers
        assert await ages() == {0}
        # A link that has died writes nothing.
        later_ms = api.context.clock.wall_ms() + 3_500_000
        monkeypatch.setattr(api.context.clock, "wall_ms", lambda: later_ms)
        assert await ages() == {3}
        await api.add("shop")
        assert AGE not in (await api.get(paths[0])).headers


async def test_failed_over_reads_are_cached(monkeypatch):
    async with running() as api:
        await (await Link(api).report(**ALL)).put("10.1.0.1")
        paths = ("/services/shop", "/services/shop@west")
        for path in paths:
            await api.get(path)
        monkeypatch.setattr(api.context.discovery, "reach", None)  # Handlers need it.
        for path in paths:
            answer = await api.get(path)
            assert (hosts(answer), answer.headers[DATACENTER]) == (["10.1.0.1"], "west")


async def test_streams_hear_of_the_links_that_they_depend_on(monkeypatch):
    monkeypatch.setattr(
        "registry.protocols.native.stream.broadcast.CHECK_EVERY_S", 0.01
    )
    async with running() as api:
        west = await Link(api).report(**ALL)
        await west.put("10.1.0.1")
        async with watching(api) as early, watching(api, "?service=web") as other:
            await early.until(lambda p: p.listed("shop"))
            await west.report(**ALL, **CUT)
            await early.until(lambda p: p.link_ages.get("west", 0) >= 5_000)
            async with watching(api, "?service=shop@west") as late:
                await late.until(lambda p: p.link_ages)
                await api.add("shop")
                await early.until(lambda p: not p.link_ages)
                await west.report(**ALL)
                await late.until(lambda p: not p.link_ages)
            await api.add("web")
            await other.until(lambda p: p.listed("web"))
            assert "link" not in {event.kind for event in other.picture.events}
