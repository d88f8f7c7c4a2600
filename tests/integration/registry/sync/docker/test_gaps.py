"""An engine that leaves something out, for a moment or in one field."""

import copy
import random

import pytest

from tests.integration.registry.sync.docker.fake_engine import (
    STARTED_S,
    FakeEngine,
    FakePodman,
    time_text,
)
from tests.support.until import until

DROPPED = object()
ODD = (None, DROPPED, "", [], 7.5)


def fields(document, way=()):
    """Yield the way to each field, at any depth. A label is no field."""
    if isinstance(document, dict | list) and way[-1:] != ("Labels",):
        is_list = isinstance(document, list)
        for key, value in enumerate(document) if is_list else document.items():
            yield (*way, key)
            yield from fields(value, (*way, key))


def with_odd(document, way, odd):
    at = document = copy.deepcopy(document)
    for key in way[:-1]:
        at = at[key]
    if odd is DROPPED:
        del at[way[-1]]
    else:
        at[way[-1]] = odd
    return document


@pytest.mark.parametrize(
    "kind", [FakeEngine, pytest.param(FakePodman, marks=pytest.mark.slow)]
)
async def test_one_odd_field_hides_no_container(kind):
    """Each container has another odd field: in the list, an inspection or an event."""
    engine, chance = kind(), random.Random(65)

    def add(name):
        web = engine.add(name, published="0.0.0.0:8080:80 :::8080:80")
        check = {"Start": time_text(STARTED_S), "ExitCode": 0}
        web["State"]["Health"] = {"Status": "healthy", "Log": [check]}
        web["Config"] |= {"StopSignal": "SIGTERM", "StopTimeout": 10}
        engine.happened(name, "start", STARTED_S)
        return web

    inspected = add("plain")
    listed = {"Id": "", "Labels": {}, "NetworkSettings": inspected["NetworkSettings"]}
    samples = {"list": listed, "inspection": inspected, "event": engine.past[0]}
    cases = [
        (where, way, odd)
        for where, sample in samples.items()
        for way in fields(sample)
        for odd in (None, DROPPED, chance.choice(ODD[2:]))
    ]
    by_name = {f"web{number}": case for number, case in enumerate(cases)}
    for name in by_name:
        add(name)

    def changed(name, where, document):
        wanted, *change = by_name.get(name, ("",))
        return with_odd(document, *change) if wanted == where else document

    def changes(path, document):
        if path == "/containers/json":
            return [changed(one["Id"], "list", listed | one) for one in document]
        if path == "/events":
            return changed(document["Actor"]["ID"], "event", document)
        return changed(path.split("/")[-2], "inspection", document)

    engine.changes = changes

    listing = await engine.listing()

    found = {one.body["name"] for one in listing.wanted if not one.health_problem}
    assert "plain" in found
    needed = set()
    for name in by_name.keys() - found:
        where, way, _ = by_name[name]
        needed.add((where, ".".join(way)))
        assert any(f"{name} " in one for one in listing.problems) or way == ("Id",)
        if way[-1] not in ("Id", "80/tcp"):  # The latter is how docker says "none".
            assert listing.keeps(f"container {name} ({name})")
    assert needed == {
        ("list", "Id"),
        *(("inspection", one) for one in ("State", "State.Status", "NetworkSettings")),
        ("inspection", "NetworkSettings.Ports"),
        ("inspection", "NetworkSettings.Ports.80/tcp"),
    }
    assert "the engine lists a container without its Id" in listing.problems


async def test_a_listed_container_stays_while_the_engine_leaves_it_out():
    engine = FakeEngine()
    web = engine.add("web")
    async with engine.followed(round_s=0.01, retry_s=0.01) as source:
        (listed,) = source.listing().wanted

        async def stays():
            for _ in range(3):
                source.updated.clear()
                await source.updated.wait()
                listing = source.listing()
                assert listing.wanted == [listed] or listing.keeps(listed.origin)

        engine.broken = {"/containers/json": (200, "[]")}
        await stays()
        engine.broken = {"/containers/web/json": (500, "busy")}
        await stays()
        engine.broken, web["NetworkSettings"] = {}, None
        await stays()


@pytest.mark.parametrize("before", ["healthy", "unhealthy"])
async def test_a_restart_of_docker_with_live_restore_keeps_the_health(before):
    engine = FakeEngine()
    web = engine.add("web")
    web["State"]["Health"] = {"Status": before}
    async with engine.followed(retry_s=0.01) as source:
        (listed,) = source.listing().wanted
        web["State"]["Health"] = {"Status": "starting"}
        engine.add("new")
        engine.end_streams()
        await until(lambda: not source.error and len(source.listing().wanted) == 2)
        assert listed in source.listing().wanted

        web["State"]["StartedAt"] = time_text(STARTED_S + 5)
        engine.happened("web", "start", STARTED_S + 5)
        await until(lambda: "not passed" in source.listing().wanted[1].health_problem)


@pytest.mark.parametrize(
    ("after_s", "code", "is_healthy"), [(1, 0, True), (1, 1, False), (-1, 0, False)]
)
async def test_a_new_sync_reads_the_health_from_the_log(after_s, code, is_healthy):
    engine = FakeEngine()
    check = {"Start": time_text(STARTED_S + after_s), "ExitCode": code}
    engine.add("web")["State"]["Health"] = {"Status": "starting", "Log": [check]}

    (web,) = (await engine.listing()).wanted

    assert (not web.health_problem) == is_healthy
