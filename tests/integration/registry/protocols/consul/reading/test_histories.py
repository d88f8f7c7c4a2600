"""Random histories of the catalog, as several replicas answer the same queries."""

import asyncio
import re
from functools import partial
from random import Random
from typing import Any

import orjson
import pytest
from msgspec.structs import replace

from bench.fakes.clock import FakeClock, stepping_pacer
from bench.fakes.consensus import FakeConsensus
from registry.discovery.machines.records import record_request
from registry.discovery.reads import Discovery, InstanceFilter
from registry.model import (
    BreakerState,
    CheckFinding,
    CheckState,
    NamedCheck,
    ServiceId,
    Status,
    description_of,
)
from registry.protocols.consul.reading import queries, query_cache
from registry.protocols.consul.reading.checks import cause_of
from registry.protocols.consul.reading.entries import entry_at
from registry.protocols.consul.reading.filtering.expressions import parse_filter
from registry.protocols.consul.reading.live_query import (
    FEW_INSTANCES,
    OUTPUTS_EACH_S,
    QueryResult,
)
from registry.protocols.consul.reading.queries import Query
from registry.protocols.consul.reading.query_cache import UNUSED_S, QueryCache
from registry.state.catalog.commands import (
    SCHEMA,
    Register,
    ReportCheck,
    SetMaintenance,
    needing,
)
from registry.state.catalog.records import instance_key, key_of
from registry.state.catalog.rules import SchemaOf
from tests.support.catalog_driver import CatalogDriver
from tests.support.examples import examples
from tests.support.until import STEP_DEADLINE_S

STEPS = 120
# Causes for which the failing checks speak with their own outputs.
OF_CHECKS = ("check_failed", "waiting", "registered", "revived")
REPORTED = NamedCheck(kind="reported", id="ttl", initial_state=CheckState.PASSING)
PROBED = NamedCheck(kind="tcp", id="tcp")

health = partial(Query, queries.HEALTH_SERVICE, "dc1", service="web")
WHOLE, TAGGED = health(), health(tags=frozenset("a"))
FILTERED = health(
    filter=parse_filter("a in Service.Tags", queries.HEALTH_SERVICE.fields)
)
QUERIES = (
    WHOLE,
    TAGGED,
    FILTERED,
    health(tags=frozenset("b"), only_passing=True),
    Query(queries.CATALOG_SERVICE, "dc1", service="db"),
    Query(queries.CHECKS, "dc1", status="critical"),
    Query(queries.CHECKS, "dc1", readable=("d*",)),
    Query(queries.ALL_CHECKS, "dc1", node="h1"),
    Query(queries.ALL_CHECKS, "dc1", status="critical", readable=("d*",)),
    Query(queries.SERVICES, "dc1"),
    Query(queries.NODES, "dc1"),
    Query(queries.NODE, "dc1", node="h1"),
    Query(queries.NODE, "dc1", node="h2", replica=("h2", "h3")),
)


class History:
    """One catalog. Its caches stand for replicas that are asked at other times."""

    def __init__(self, seed: int, schema: int = SCHEMA) -> None:
        self.random = Random(seed)
        self.other_names = ["db"]
        self.driver = CatalogDriver(schema=schema)
        self.driver.index = 1
        self.catalog, self.clock = self.driver.catalog, FakeClock()
        machine = self.driver.machine
        consensus = FakeConsensus(machine, self.clock)
        self.discovery = Discovery(consensus=consensus, machine=machine)

    def cache(self, *, listens: bool = True) -> QueryCache:
        cache = QueryCache(self.catalog, self.clock, stepping_pacer())
        if listens:
            self.driver.machine.listen(cache)
        return cache

    def described(self) -> set[object]:
        found = map(self.catalog.instance_at, self.catalog.instance_keys())
        registrations = [instance.registration for instance in filter(None, found)]
        return {
            (instance_key(r), r.service_id, r.tags, r.annotations)
            for r in registrations
        }

    def step(self) -> None:
        choice, driver = self.random.choice, self.driver
        if self.catalog.rules.separate_instances and self.random.random() < 0.25:
            self._change_machine()
            return
        name = choice(("web", "web", "web", *self.other_names))
        number = choice((1, 2, 3, 4)) if name == "web" else 1
        own = ServiceId(f"{name}-{number}")
        registration = self.catalog.registration(own)
        if registration is None or self.random.random() < 0.1:
            self._add_random_instance(own, name, choice((number, number, 1)))
            return
        key, state = key_of(registration), choice(list(CheckState))
        report = ReportCheck(
            service_id=own, finding=CheckFinding("ttl", state, choice("xy")), at_ms=0
        )
        is_on = self.random.random() < 0.2
        breaker = choice((*list(BreakerState), *[BreakerState.HALF_OPEN] * 4))
        status = choice((Status.HEALTHY, Status.HEALTHY, Status.UNHEALTHY))
        choice(
            (
                lambda: choice((driver.deregister, driver.expire, driver.renew))(own),
                lambda: choice((driver.drain, driver.undrain, driver.undrain))(key),
                lambda: driver.set_status(own, status, "reported", by_service=True),
                lambda: driver.checked(own, status, "check_failed: refused"),
                lambda: driver.apply(report),
                lambda: driver.apply(
                    SetMaintenance(service_id=own, is_on=is_on, at_ms=0)
                ),
                lambda: driver.set_breaker(key, breaker),
                lambda: driver.set_breaker(key, breaker),
            )
        )()

    def _change_machine(self) -> None:
        choice, driver = self.random.choice, self.driver
        services = choice((["*"], ["web"], ["db"]))
        request = record_request(choice(("h1", "h2", "empty")), services)
        request = replace(request, checks=(REPORTED,), metadata={"n": choice("12")})
        own = request.service_id
        assert own is not None
        register = Register(
            *description_of(request), service_id=own, at_ms=0, ttl_seconds=0.0
        )
        finding = CheckFinding("ttl", choice(list(CheckState)), choice("xy"))
        choice(
            (
                lambda: driver.apply(replace(register, schema=needing(register))),
                lambda: driver.apply(
                    ReportCheck(service_id=own, finding=finding, at_ms=0)
                ),
                lambda: driver.deregister(own),
            )
        )()

    def _add_random_instance(self, own: ServiceId, name: str, host: int) -> None:
        choice = self.random.choice
        self.driver.register(
            own,
            name,
            f"h{host}",
            80,
            at_ms=0,
            is_separate=self.catalog.rules.separate_instances and choice((True, False)),
            annotations=choice(((), (), (("consul.node", "H1"),))),
            tags=choice(((), ("a",), ("b",), ("a", "b"))),
            checks=choice(((), (), (REPORTED,), (REPORTED, PROBED))),
            initial_status=choice((Status.HEALTHY,) * 4 + (Status.STARTING,)),
        )


async def ask(cache: QueryCache, query: Query) -> QueryResult:
    with cache.using(query) as live:
        return await cache.answer(live)


def content(answer: QueryResult) -> bytes:
    """The body without what may change under the same index."""
    body = re.sub(rb'Index":\d+', b"", b"".join(answer.body.pieces))
    return re.sub(rb'("passing","Notes":"","Output":)"[^"]*"', rb"\1", body)


@pytest.mark.parametrize("seed", range(examples(8)))
@pytest.mark.slow
async def test_the_index_misses_no_change_and_invents_none(seed: int) -> None:
    history = History(seed, SCHEMA if seed % 2 else SchemaOf.separate_instances - 1)
    history.other_names.append("DB")
    always, rarely, restored = history.cache(), history.cache(), history.cache()
    known = {query: await ask(always, query) for query in QUERIES}
    for _ in range(STEPS):
        before = history.described()
        history.step()
        if history.random.random() < 0.1:
            restored.restored()
        others = [history.cache(listens=False)]
        others += [c for c in (rarely, restored) if history.random.random() < 0.2]
        for query, former in known.items():
            now = known[query] = await ask(always, query)
            has_changed = content(now) != content(former)
            if query.listing is queries.SERVICES:
                has_changed = history.described() != before
            assert now.index == (history.catalog.index if has_changed else former.index)
            for cache in others:
                other = await ask(cache, query)
                assert content(other) == content(now)
                assert now.index <= other.index <= other.ceiling == now.ceiling


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(12)))
async def test_an_instance_has_a_critical_check_unless_it_is_listed(seed: int) -> None:
    history = History(seed)
    cache, part = history.cache(), InstanceFilter(tags=("a",))
    for _ in range(2 * STEPS):
        history.step()
        for query, wanted in (
            (WHOLE, InstanceFilter()),
            (TAGGED, part),
            (FILTERED, part),
        ):
            instances = history.discovery.service("web", wanted).instances
            listed = {key_of(instance.registration) for instance in instances}
            for entry in orjson.loads(b"".join((await ask(cache, query)).body.pieces)):
                outputs = critical_outputs(entry)
                # Our list has each address once; Consul's has each of its instances.
                instance = history.driver.instance(entry["Service"]["ID"])
                key = instance_key(instance.registration)
                is_listed = key[:3] in listed and instance.status is Status.HEALTHY
                assert bool(outputs) != is_listed
                if outputs:
                    shown = entry_at(history.catalog, key)
                    assert shown is not None
                    cause = cause_of(shown)
                    is_named = bool(instance.results) or ": machine " in cause
                    assert cause in outputs or (
                        is_named and cause.startswith(OF_CHECKS)
                    )


@pytest.mark.slow
async def test_a_large_change_reloads_only_the_queries_that_it_concerns(monkeypatch):
    monkeypatch.setattr(query_cache, "MAX_NOTED", 0)
    history = History(1)
    cache, other = history.cache(), health(service="other")
    for _ in range(STEPS // 2):
        for query in QUERIES:
            fresh = await ask(history.cache(listens=False), query)
            assert content(await ask(cache, query)) == content(fresh)
        history.step()
    with cache.using(WHOLE) as web, cache.using(other) as unconcerned:
        await cache.answer(unconcerned)
        history.driver.register("new", port=999)

        assert (web.is_loaded, unconcerned.is_loaded) == (False, True)


def critical_outputs(entry: dict[str, Any]) -> list[str]:
    return [c["Output"] for c in entry["Checks"] if c["Status"] == "critical"]


async def test_a_watcher_follows_all_spellings_after_a_snapshot() -> None:
    history = History(0)
    driver, cache = history.driver, history.cache()
    driver.register("web-1")
    driver.register("Web-2", "Web", port=2)
    with cache.using(WHOLE) as web:
        watcher = cache.change(web, (await cache.answer(web)).index)
        list(driver.machine.restore(iter(driver.snapshot())))
        await asyncio.wait([watcher], timeout=0.05)
        assert not watcher.done()
        driver.deregister("Web-2")

        await asyncio.wait_for(watcher, STEP_DEADLINE_S)


async def test_a_snapshot_wakes_only_the_watchers_of_what_it_changes() -> None:
    history, ahead = History(0), CatalogDriver()
    for driver in (history.driver, ahead):
        driver.index = 1
        driver.register("web-1")
        driver.register("db-1", "db")
    ahead.register("web-2", port=2)
    cache, loop = history.cache(), asyncio.get_running_loop()
    with cache.using(WHOLE) as web, cache.using(health(service="db")) as db:
        watchers = {live: loop.create_future() for live in (web, db)}
        for live, watcher in watchers.items():
            live.watchers[watcher] = (await cache.answer(live)).index
        list(history.driver.machine.restore(iter(ahead.snapshot())))

        await asyncio.wait_for(watchers[web], 10.0)
        assert b"web-2" in content(await cache.answer(web))
        await cache.answer(db)
        assert not watchers[db].done()


async def test_a_query_that_is_no_longer_asked_is_dropped() -> None:
    history = History(0)
    cache = history.cache()
    await ask(cache, WHOLE)
    history.clock.advance(UNUSED_S)
    await ask(cache, TAGGED)
    history.clock.advance(1.0)

    await cache.sweep()

    assert len(cache) == 1


async def test_a_query_that_only_the_fast_path_reads_is_kept() -> None:
    history = History(0)
    cache = history.cache()
    with cache.using(WHOLE) as live:
        await cache.answer(live)
    version = live.version()
    for _ in range(3):
        history.clock.advance(UNUSED_S + 1.0)
        await cache.sweep()
        assert live.version() is version

    for _ in range(2):
        await cache.sweep()
        history.clock.advance(UNUSED_S + 1.0)
    assert (live.version(), cache.answer_now(live)) == (None, None)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(4)))
async def test_the_version_changes_with_each_body_and_output(seed: int) -> None:
    def with_outputs(answer: QueryResult) -> bytes:
        return re.sub(rb'Index":\d+', b"", b"".join(answer.body.pieces))

    history = History(seed)
    cache, choice = history.cache(), history.random.choice
    known = {}
    for step in range(STEPS):
        history.step()
        catalog = history.catalog
        found = map(catalog.instance_or_machine, catalog.instance_keys())
        if checked := [each.registration for each in found if each and each.results]:
            finding = CheckFinding("ttl", CheckState.PASSING, f"output {step}")
            own = choice(checked).service_id
            history.driver.apply(ReportCheck(service_id=own, finding=finding, at_ms=0))
        fresh = history.cache(listens=False)
        for query in history.random.sample(QUERIES, 4):
            with cache.using(query) as live:
                if known.get(query, (None,))[0] is not (version := live.version()):
                    known[query] = version, with_outputs(await cache.answer(live))
            assert known[query][1] == with_outputs(await ask(fresh, query))


async def test_a_large_answer_gets_new_outputs_once_a_minute() -> None:
    history = History(0)
    driver, cache = history.driver, history.cache()
    for port in range(FEW_INSTANCES + 1):
        driver.register(f"web-{port}", port=port, checks=(REPORTED,))
    finding = CheckFinding("ttl", CheckState.PASSING, "all is well")
    with cache.using(WHOLE) as live:
        await cache.answer(live)
        version = live.version()
        driver.apply(ReportCheck(service_id="web-1", finding=finding, at_ms=0))
        assert live.version() is version

        history.clock.advance(OUTPUTS_EACH_S)
        assert live.version() is not version
        assert b"all is well" in b"".join((await cache.answer(live)).body.pieces)


@pytest.mark.parametrize("steps", range(8))
async def test_a_change_during_the_look_for_outputs_loses_none(steps: int) -> None:
    history = History(0)
    driver, cache = history.driver, history.cache()
    for port in range(5):
        driver.register(f"web-{port}", port=port, checks=(REPORTED,))
    finding = CheckFinding("ttl", CheckState.PASSING, "all is well")
    with cache.using(WHOLE) as live:
        await cache.answer(live)
        driver.register("web-5", port=5)
        driver.apply(ReportCheck(service_id="web-4", finding=finding, at_ms=0))
        live.readers[asyncio.get_running_loop().create_future()] = None
        live.step()
        driver.register("web-6", port=6)
        for _ in range(steps):
            live.step()
        driver.register("web-7", port=7)
        await cache.answer(live)

        assert b"all is well" in b"".join((await cache.answer(live)).body.pieces)
