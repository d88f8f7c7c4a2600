"""The state of a service after each way in which its pods start and end."""

import asyncio

import msgspec
import pytest

from registry.state.catalog.syncs.syncs import START_S
from registry.sync.kubernetes.api import Api
from registry.sync.kubernetes.lives import DELETED, LINGER_S
from registry.sync.kubernetes.objects import KubernetesService, Slice
from registry.sync.kubernetes.source import KubernetesSource
from registry.sync.reconciler import Reconciler
from tests.integration.registry.sync.kubernetes import fake
from tests.support.api.lives_of_services import platform

PODS = {"a": fake.A, "b": fake.B, "c": fake.C, "heir": fake.A}
CONDITIONS = {
    "ready": {"serving": True},
    "unready": {"serving": False},
    "ends": {"serving": True, "terminating": True},
    "evicted": {"serving": False, "terminating": True},
}
WAITS_S = {"soon": 3, "later": LINGER_S + 1, "much-later": START_S + 1}


class Cluster:
    """Gives the source its events without a server, and has a clock of its own."""

    def __init__(self, at, labels=None, annotations=None):
        self.at, self.pods, self.now_s = at, {}, 0.0
        self.service = fake.service()
        self.service["metadata"]["labels"] = labels or {}
        self.service["metadata"]["annotations"] |= annotations or {}
        self.source = self.reconciler = None

    async def start_sync(self):
        self.source = source = KubernetesSource(Api("http://localhost"), "prod", ())
        for watch in source._watches[""]:
            watch.error = ""
        source._on_service(None, msgspec.convert(self.service, KubernetesService))
        self.joined = source._joined["shop", "web"]
        self.reconciler = Reconciler(source, self.at.target(), repr, ttl_s=60)
        self._tell()
        source.changed()

    def _tell(self):
        pods = [fake.pod(PODS[name], name, **how) for name, how in self.pods.items()]
        one = msgspec.convert(fake.slice_of(*pods), Slice)
        self.joined.set_slice("a", one, self._time_s())

    def _time_s(self):
        return asyncio.get_running_loop().time() + self.now_s

    async def step(self, word):
        name, _, change = word.partition(".")
        if word == "start":
            await self.start_sync()
        elif word == "stop":
            await self.reconciler.report(is_stopping=True)
            self.reconciler = None
        elif word == "delete":
            self.source._on_service(self.joined.service, None)
        elif word == "create":
            self.source._on_slice(self.joined.slices["a"], None)
            self.source._on_service(
                None, msgspec.convert(self.service, KubernetesService)
            )
            self.joined = self.source._joined["shop", "web"]
            self._tell()
        elif word in WAITS_S:
            self.now_s += WAITS_S[word]
            self.at.later(WAITS_S[word])
            self.joined.expire(self._time_s())
            self.source._end_gaps(self._time_s())
        elif change:
            self.pods[name] = CONDITIONS.get(change)
            self.pods = {name: how for name, how in self.pods.items() if how}
            self._tell()
        else:
            await self.at.step(word)
        if self.reconciler is not None:
            await self.reconciler.reconcile()

    async def live(self, story):
        await self.start_sync()
        await self.at.live(story, self.step)


DIES = "a.ready a.unready much-later"
STORIES = {
    "first deployment": "a.unready =idle a.ready =healthy",
    "never ready": "a.unready much-later =down:unhealthy stop start =down:unhealthy",
    "rolling": "a.ready b.unready b.ready a.ends a.evicted a.gone later =healthy",
    "rolled back": "a.ready b.unready much-later =degraded:unhealthy stop start"
    " b.evicted b.gone later =healthy",
    "fix replaces a failed pod": "a.ready a.unready soon b.unready soon b.ready"
    " a.evicted later =healthy",
    "scale to zero": "a.ready a.ends =idle a.evicted much-later a.gone later =idle",
    "job": "a.ready a.unready soon a.gone soon =idle",
    "drain without a successor": "a.ready a.ends a.gone later =idle asks =down:missed",
    "node dies": f"{DIES} a.evicted =down:unhealthy later =down:lost a.gone later"
    " =down:lost b.unready =down:lost b.ready =healthy",
    "node is removed": f"{DIES} a.gone soon =down:unhealthy later =down:lost",
    "node comes back": f"{DIES} a.ready a.ends a.gone later =idle",
    "one of two": f"b.ready {DIES} a.evicted later =degraded:lost c.ready =healthy",
    "one of two, replaced at once": "b.ready a.ready soon a.unready a.evicted soon"
    " c.ready later =healthy",
    "a new pod takes the address": f"{DIES} a.evicted a.gone heir.unready =down:lost"
    " heir.ready =healthy heir.ends =idle later =idle",
    "crash loop": "a.ready a.unready " * 3 + "a.ready =down:crashing",
    "service is deleted": f"{DIES} delete later =idle",
    "service is made again": f"{DIES} delete create =down:unhealthy later"
    " =down:unhealthy a.evicted later =down:lost",
    "namespace is deleted, pods first": f"{DIES} a.evicted a.gone soon delete"
    " later =idle",
    "restart before the eviction": f"b.ready {DIES} stop start =degraded:unhealthy"
    " a.evicted later =degraded:lost",
    "failure while no sync runs": "a.ready stop a.unready start a.evicted later"
    " =down:lost",
    "eviction while no sync runs": f"{DIES} stop a.evicted start =down:lost",
    "scale to zero while no sync runs": "a.ready stop a.gone start =idle",
}


@pytest.mark.slow
@pytest.mark.parametrize("story", STORIES.values(), ids=STORIES)
async def test_state_after(story):
    async with platform() as at:
        await Cluster(at).live(story)


async def test_an_evicted_pod_ends_with_its_cause():
    async with platform() as at:
        await Cluster(at).live(f"{DIES} a.evicted later")

        assert (await at.state("web"))["problems"][0]["cause"] == f"crashed: {DELETED}"


@pytest.mark.parametrize(
    ("expect", "others"),
    [
        ("registry-expect", "service-registry/"),
        ("service-registry/registry-expect", "service-registry/"),
        ("service-registry/metadata.registry-expect", "service-registry/metadata."),
    ],
)
async def test_a_service_that_may_be_empty_scales_to_zero_under_a_watch(expect, others):
    labels = {expect: "0", f"{others}owner": "pay"}
    annotations = {f"{others}runbook": "https://wiki.example/web"}
    async with platform() as at:
        cluster = Cluster(at, labels, annotations)
        await cluster.live("a.ready a.ends a.gone later consul-watch =idle")

        await at.has_declared(0)
