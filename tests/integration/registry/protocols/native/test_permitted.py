"""With `?permitted`, a team gets the administrator's answer without other services."""

from fnmatch import fnmatchcase
from functools import partial
from random import Random

import pytest
from msgspec.structs import replace

from tests.support.api.links import Link
from tests.support.api.outages import bed
from tests.support.api.streams import watching
from tests.support.api.tokens import bearer, by, made_in_cluster, set_in_cluster

NAMES = ("a", "a-1", "a-2", "a.b", "aB", "b", "b-1", "b_", "c")
PATTERNS = (*NAMES, "a*", "a-*", "a-1*", "b*", "b-*", "A*", "z*")
PATHS = ("/services", "/history", "/breakers", "/sd/prometheus", "/events")
POLICIES = {"X-Registry-Policies": "1"}


def matches(patterns, name):
    return any(fnmatchcase(name.split("@")[0], one) for one in patterns)


async def fill(at, link, host):
    for port, name in enumerate(NAMES, 1):
        service_id = await at.start(name, host, port=port)
        await link.put(host, port, name)
        path = f"/breakers/{name}/{service_id}/force-open"
        assert (await at.send("POST", path, {"reason": "test"})).status == 200
        policy = {"balancing": {"policy": "p2c"}}
        assert (await at.send("PUT", f"/services/{name}/policy", policy)).status == 200


async def team(at, *patterns, **rights):
    context = at.api.context
    return bearer(await made_in_cluster(context, "team", discover=patterns, **rights))


@pytest.mark.slow
async def test_a_part_is_the_whole_list_filtered() -> None:
    random = Random(0)
    async with bed("ops") as at:
        link = await Link(at.api, headers=by("ops")).report()
        for host in ("10.0.0.1", "10.0.0.2"):
            await fill(at, link, host)
        for _ in range(40):
            patterns = random.sample(PATTERNS, random.randint(1, 4))
            sees = partial(matches, patterns)
            login = await team(at, *patterns, policy=("*",))
            there, limit = random.choice(("", "datacenter=*")), random.randint(1, 9)
            for kind, field, query in (
                ("services", "service_name", there),
                ("breakers", "service", ""),
                ("history", "service_name", there),
            ):
                whole = (await at.get(f"/{kind}?{query}&limit=1000"))[kind]
                wanted = [one for one in whole if sees(one[field])]
                path = f"/{kind}?{query}&limit={limit}&permitted"
                page = await at.get(path, **login)
                found = page[kind]
                while after := page.get("next"):
                    assert sees(after.split("/")[0])
                    page = await at.get(f"{path}&after={after}", **login)
                    assert page[kind], "the cursor has revealed further services"
                    found += page[kind]
                assert found == (wanted[:limit] if kind == "history" else wanted)
                assert page["partial"] is True
            path = f"/sd/prometheus?{there}&permitted"
            whole, part = await at.get(path), await at.send("GET", path, **login)
            wanted = [t for t in whole if sees(t["labels"]["__meta_registry_service"])]
            assert (part.json, part.headers["X-Registry-Partial"]) == (wanted, "true")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
async def test_a_partial_stream_is_the_whole_stream_filtered(seed) -> None:
    patterns = [*Random(seed).sample(PATTERNS, 3), "last*"]
    sees, query = partial(matches, patterns), "?permitted&datacenter=*"
    async with bed("ops") as at:
        link = await Link(at.api, headers=by("ops")).report()
        await fill(at, link, "10.0.0.1")
        login = await team(at, *patterns)
        async with (
            watching(at.api, query, headers=by("ops") | POLICIES) as whole,
            watching(at.api, query, headers=login | POLICIES) as part,
        ):
            await fill(at, link, "10.0.0.2")
            await at.start("last-new")
            for one in (whole, part):
                one.picture.wants_policies = True
                await one.until(lambda picture: picture.listed("last-new"))

    instances = whole.picture.instances.items()
    assert part.picture.instances == {k: v for k, v in instances if sees(k[0])}
    assert {*part.picture.policies} == {*filter(sees, whole.picture.policies)}
    assert all(sees(one.data["service_name"]) for one in part.picture.events[1:])
    assert b"X-Registry-Partial" in part.head
    assert b"X-Registry-Partial" not in whole.head


@pytest.mark.slow
async def test_a_stream_starts_again_when_its_rights_change() -> None:
    async with bed("ops") as at:
        for port, name in enumerate("abc", 1):
            await at.start(name, port=port)
        context, login, last_id = at.api.context, await team(at, "a"), ""
        entry = context.catalog.tokens.holders["team"].tokens[0].entry
        for seen, following in (("a", "ab"), ("ab", "*"), ("abc", "c"), ("c", "")):
            async with watching(at.api, "?permitted", last_id, login) as one:
                await one.until(lambda picture: picture.last_id)
                assert {key[0] for key in one.picture.instances} == {*seen}
                last_id = one.picture.last_id
                changed = replace(entry, discover=(*following,), lock=("x",))
                await set_in_cluster(context, "team", changed)
                assert b"service_name" not in await one.rest()


async def test_a_part_needs_the_option_and_some_right() -> None:
    async with bed("ops", "guest") as at:
        blind = await team(at, register=("a",))
        for path in PATHS:
            for query, login in (
                ("", by("guest")),
                ("?permitted=false", by("guest")),
                ("?permitted", blind),
            ):
                assert (await at.send("GET", path + query, **login)).status == 403
        for path in PATHS[1:]:
            named = await at.send("GET", f"{path}?permitted&service=a", **by("guest"))
            assert named.status == 403
        for path in PATHS[:-1]:
            assert await at.get(f"{path}?permitted") == await at.get(path)


async def test_a_part_does_not_name_the_service_that_bars_another() -> None:
    async with bed("ops") as at:
        await at.start("shop")
        login = await team(at, "Shop", register=("Shop",))
        body = {"name": "Shop", "host": "10.0.0.2", "port": 80}
        await at.send("POST", "/register", body, **login)

        junior, _ = (await at.get("/services?permitted"))["services"]
        assert junior.pop("barred_by") == "shop"
        assert (await at.get("/services?permitted", **login))["services"] == [junior]
