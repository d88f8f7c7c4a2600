"""Two namespaces that want one name, a namespace without access, and deploys."""

import asyncio
from contextlib import asynccontextmanager

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from registry.client import Refused
from registry.discovery.copies.coordinator import sync_metrics
from registry.discovery.copies.reservations import NO_ROOM
from registry.state.catalog.commands import SCHEMA, EndSync
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.syncs.syncs import TAKE_OVER_S
from registry.sync.kubernetes.api import Api
from registry.sync.kubernetes.gaps import GAP_S
from registry.sync.kubernetes.objects import (
    MANAGED_BY,
    KubernetesService,
    Slice,
)
from registry.sync.kubernetes.slices import MIRRORED, SELECTED
from registry.sync.kubernetes.source import KubernetesSource
from registry.sync.reconciler import Reconciler
from tests.integration.registry.sync.kubernetes import fake
from tests.support.api.syncs import permit, pod, registry
from tests.support.api.tokens import by, gate_of
from tests.support.command_line import run

PROD, STAGING = 1, 2
HOSTS = {"prod": fake.A, "staging": fake.B}
BEFORE_AND_AFTER = pytest.mark.parametrize("schema", [SchemaOf.sync_parts - 1, SCHEMA])


class Cluster:
    """Gives one process at a time the Service `web` of two namespaces.

    That of staging is the older one.
    """

    def __init__(self, bed):
        self.bed, self.objects, self.changes = bed, {}, []
        self.source = self.reconciler = None

    def process(self, forbidden=()):
        source = KubernetesSource(Api("http://localhost"), "east", tuple(HOSTS))
        source._is_following = True
        for namespace, watches in source._watches.items():
            for watch, kind in zip(watches, (KubernetesService, Slice), strict=True):
                if namespace not in forbidden and (namespace, kind) in self.objects:
                    watch._set((namespace, ""), self.objects[namespace, kind])
                watch._set_error("403" if namespace in forbidden else "")
        target = self.bed.process().target
        return source, Reconciler(source, target, self.changes.append, ttl_s=60)

    async def start(self, forbidden=()):
        if self.reconciler:
            await self.reconciler.report(is_stopping=True)
        self.source, self.reconciler = self.process(forbidden)
        return await self.round()

    async def round(self):
        await self.reconciler.report()
        await self.reconciler.reconcile()
        return self.bed.listed("web")

    def put(self, namespace, kind, one):
        self.objects[namespace, kind] = one = one and msgspec.convert(one, kind)
        if self.source:
            watch = self.source._watches[namespace][kind is Slice]
            watch._set((namespace, ""), one)

    def create(self, namespace, **conditions):
        created = "2020" if namespace == "staging" else "2026"
        self.put(namespace, KubernetesService, fake.service({}, namespace, created))
        pods = fake.pod(HOSTS[namespace], **conditions)
        self.put(namespace, Slice, fake.slice_of(pods, namespace=namespace))

    def delete(self, namespace):
        self.put(namespace, KubernetesService, None)
        self.put(namespace, Slice, None)

    async def later(self, seconds=GAP_S):
        await self.round()
        self.source._end_gaps(asyncio.get_running_loop().time() + seconds)
        return await self.round()

    async def release(self, query=""):
        answer = await self.bed.api.request("DELETE", f"/syncs/east/names/web{query}")
        assert answer.status == 200
        return await self.round()

    def removed(self):
        return [one.copy.host for one in self.changes if one.result == "removed"]


@asynccontextmanager
async def contested(**options):
    """Production is listed, and then staging's Service gets the label."""
    async with registry(**options) as bed:
        cluster = Cluster(bed)
        cluster.create("prod")
        await cluster.start()
        cluster.create("staging")
        assert await cluster.round() == [PROD]
        yield cluster


@BEFORE_AND_AFTER
async def test_an_older_service_that_gets_the_label_is_told_the_command(schema):
    async with contested(schema=schema) as cluster:
        assert await cluster.start() == [PROD]

        (problem,) = cluster.reconciler.problems()
        assert problem.startswith("Service staging/web: the name web belongs to the")
        assert "`registry sync release east web --to staging`" in problem
        assert ("upgrade finalize" in problem) == (schema < SchemaOf.sync_parts)


@BEFORE_AND_AFTER
async def test_a_name_stays_while_its_service_is_gone(schema):
    async with contested(schema=schema) as cluster:
        cluster.delete("prod")
        assert await cluster.later() == []
        if schema == SCHEMA:
            assert await cluster.start() == []
        cluster.create("prod")
        assert await cluster.round() == [PROD]


async def test_a_name_outlasts_the_lease_and_the_record_but_not_a_removal():
    async with contested() as cluster:
        bed, cluster.reconciler = cluster.bed, None
        position = bed.catalog.syncs.records["east"].position
        await bed.api.cases.context.propose(
            EndSync(name="east", expected=position, removes_record=True, at_ms=0)
        )
        assert await cluster.start() == [PROD]

        await cluster.reconciler.report(is_stopping=True)
        assert (await bed.api.request("DELETE", "/syncs/east")).status == 200
        assert await cluster.start() == [STAGING]


async def test_an_upgrade_reserves_a_name_for_the_namespace_of_its_copies():
    async with registry() as bed:
        former = bed.process()
        await former.has(pod(PROD, name="web"))
        await former.reconciler.report(is_stopping=True)
        cluster = Cluster(bed)
        cluster.create("staging")

        assert await cluster.start() == [PROD]
        assert await cluster.later() == []
        assert (await bed.api.get("/syncs/east/names")).json["names"] == [
            {"service_name": "web", "owner": "prod"}
        ]


async def test_a_dry_run_follows_the_reservations():
    async with contested() as cluster:
        cluster.delete("prod")
        await cluster.later()
        cluster.changes.clear()
        source, _ = cluster.process()
        target, note = cluster.bed.process().target, cluster.changes.append
        dry = Reconciler(source, target, note, ttl_s=0, is_dry_run=True)

        await dry.read_copies()
        await dry.reconcile()

        assert cluster.changes == []


async def test_a_name_moves_once_the_new_namespace_has_a_ready_pod():
    async with contested() as cluster:
        cluster.create("staging", serving=False)
        assert await cluster.release("?to=stagign") == [PROD]
        assert "release east web --to prod`" in cluster.reconciler.problems()[1]
        assert await cluster.release("?to=staging") == [PROD]
        assert await cluster.start() == [PROD]

        cluster.create("staging")

        assert await cluster.round() == [STAGING]
        assert [one.result for one in cluster.changes] == ["added", "added", "removed"]
        cluster.delete("staging")
        assert await cluster.later() == []


async def test_a_name_moves_out_of_a_namespace_that_cannot_be_read():
    async with contested() as cluster:
        assert await cluster.start(forbidden=["prod"]) == [PROD]
        assert await cluster.release("?to=staging") == [STAGING]


async def test_a_released_name_is_free_unless_its_namespace_uses_it():
    async with contested() as cluster:
        assert await cluster.release() == [PROD]
        cluster.delete("prod")
        assert await cluster.later() == []
        assert await cluster.release() == [STAGING]


@pytest.mark.parametrize(
    ("code", "told"),
    [("not_found", "version 0.4.0"), ("unknown_service", "its detail")],
)
async def test_a_refused_release_says_why(code, told):
    async def refuse(_request):
        return web.json_response({"code": code, "detail": "its detail"}, status=404)

    async with RawTestServer(refuse) as server:
        url = str(server.make_url(""))
        result = await asyncio.to_thread(run, url, "sync", "release", "east", "web")

    assert (result.exit_code, told in result.output) == (1, True)


async def test_a_release_needs_the_rights_for_the_name_and_for_the_sync():
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, shop="shop cafe", guest="shop", policy="cafe")
        owners = dict.fromkeys(("shop", "cafe", "foreign"), "prod")
        await bed.process(client="shop").has(pod(1, name="cafe"), owners=owners)
        assert list(bed.catalog.reservations.of("east")) == ["shop", "cafe"]
        seen = await bed.api.get("/syncs/east/names", by("policy"))
        assert [one["service_name"] for one in seen.json["names"]] == ["cafe"]

        async def release(client):
            path = "/syncs/east/names/shop"
            return (await bed.api.request("DELETE", path, headers=by(client))).status

        clients = ("guest", "policy", "shop", "shop")
        assert [await release(one) for one in clients] == [403, 403, 200, 404]


async def test_at_the_limit_a_new_name_replaces_only_one_without_copies():
    async with registry() as bed:
        bed.api.cases.machine.state.reservations.max_names = 2
        east, shop, cafe = bed.process(), pod(1), pod(2, name="cafe")
        await east.has(shop, owners={"shop": "a", "idle": "a"})
        await east.has(shop, cafe, owners={"cafe": "a"})
        assert not east.reconciler.problems()

        await east.has(shop, cafe, pod(3, name="bar"), owners={"bar": "a"})

        assert list(bed.catalog.reservations.of("east")) == ["shop", "cafe"]
        assert (east.reconciler.problems(), bed.listed("bar")) == ([NO_ROOM], [3])


async def test_a_token_that_fills_the_limit_takes_no_name_from_another_one():
    async with registry(gate=gate_of("ops")) as bed:
        permit(bed, shop="shop cafe bar", guest="test-*")
        bed.api.cases.machine.state.reservations.max_names = 8
        east, tests = bed.process(client="shop"), [f"test-{n}" for n in range(10)]
        await east.has(owners={"shop": "prod"})
        for name in tests:
            await bed.process(name, "guest").has(pod(1, name=name), owners={name: "a"})

        await east.has(owners={"cafe": "prod", "bar": "prod"})

        assert bed.catalog.reservations.of("east").keys() == {"shop", "cafe", "bar"}
        assert not east.reconciler.problems()


@BEFORE_AND_AFTER
@pytest.mark.parametrize("namespace", ["prod", "staging"])
async def test_a_forbidden_namespace_makes_the_sync_stale_and_pages_for_its_copies(
    schema, namespace
):
    async with registry(schema=schema) as bed:
        cluster = Cluster(bed)
        cluster.create("prod")
        cluster.source, cluster.reconciler = cluster.process()
        cluster.source.identity = ""
        await cluster.round()
        await cluster.start(forbidden=[namespace])
        cluster.source.failed_at_s -= 100

        assert await cluster.round() == [PROD]

        (shown,) = (await bed.api.get("/syncs")).json["syncs"]
        metrics = sync_metrics(bed.catalog, bed.api.cases.clock.wall_ms())
        is_stale = schema == SCHEMA
        assert shown["state"] == ("stale" if is_stale else "current")
        pages = metrics["registry_sync_age_seconds"]["east"] >= 100
        assert pages == (is_stale and namespace == "prod")
        assert metrics["registry_sync_problems"]["east"] == 1
        assert (f"namespace {namespace}: 403" in shown["source_error"]) == is_stale
        assert bed.catalog.syncs.records["east"].report.identity
        cluster.source._watches[namespace][0]._set_error("")
        cluster.source._watches[namespace][1]._set_error("")
        await cluster.round()
        assert (await bed.api.get("/syncs")).json["syncs"][0]["state"] == "current"


@pytest.mark.parametrize(
    ("writer", "standby", "takes_over"),
    [(1, 0, True), (1, 1, False), (1, 2, False), (2, 1, True), (0, 1, False)],
)
async def test_a_standby_takes_over_if_it_can_read_more(writer, standby, takes_over):
    async with registry() as bed:
        cluster = Cluster(bed)
        await cluster.start(forbidden=list(HOSTS)[:writer])
        cluster.source.failed_at_s -= TAKE_OVER_S
        await cluster.round()
        _, other = cluster.process(forbidden=list(HOSTS)[:standby])

        if takes_over:
            await other.report()
        with pytest.raises(Refused, match="holds the sync"):
            await (cluster.reconciler if takes_over else other).report()


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_service_that_a_deploy_makes_again_stays_listed(restarts):
    async with contested() as cluster:
        cluster.delete("prod")
        if restarts:
            await cluster.start()
        assert await cluster.later(GAP_S / 2) == [PROD]
        cluster.put("prod", KubernetesService, fake.service({}, "prod"))
        assert await cluster.later(1) == [PROD]
        cluster.create("prod")
        assert (await cluster.later(1), cluster.removed()) == ([PROD], [])

        cluster.create("prod", terminating=True)
        assert await cluster.round() == []


@pytest.mark.parametrize(
    ("notes", "managers", "objects"),
    [
        ({"from": "db"}, [SELECTED, MIRRORED], "endpoints/web endpointslice/web-0"),
        ({"from": "db"}, [MIRRORED], "endpoints/web"),
        ({"from": "db"}, ["an operator"], ""),
        ({}, [SELECTED], "endpointslice/web-0"),
        ({}, [MIRRORED], ""),
    ],
)
async def test_slices_that_outlast_a_selector_are_named(notes, managers, objects):
    source = KubernetesSource(Api("http://localhost"), "east", (), ["shop"])
    source._on_service(
        None, msgspec.convert(fake.service(notes, selector={}), KubernetesService)
    )
    for number, manager in enumerate(managers):
        one = fake.slice_of(fake.pod(fake.A), name=f"web-{number}")
        one["metadata"]["labels"][MANAGED_BY] = manager
        source._on_slice(None, msgspec.convert(one, Slice))

    told = [one.split("`")[1] for one in source.listing().problems if "`" in one]

    assert told == [f"kubectl -n shop delete {objects}"] * bool(objects)
