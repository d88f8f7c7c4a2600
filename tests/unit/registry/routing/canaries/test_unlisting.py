"""A rollback that takes its version off the lists."""

import asyncio
from random import Random

import pytest
from msgspec.structs import replace

from registry.coordination.keys.barriers import SharedBarriers
from registry.coordination.locks import requests
from registry.coordination.locks.requests import Contender
from registry.discovery.reach import reach_of
from registry.errors import NotDrained
from registry.model import BreakerState, Status
from registry.replication.state_machine import ReplicatedCatalog
from registry.routing.canaries.keeper import NEEDLESS_S
from registry.routing.canaries.plans import Planner
from registry.routing.policies.document import full
from registry.state.catalog.commands import SetPolicy
from registry.state.catalog.policies import unlistings
from registry.state.catalog.policies.policy import (
    Balancing,
    Policy,
    Route,
    Subset,
    ZoneUse,
)
from registry.state.keys.records import Terms, Tie
from registry.state.locks.commands import ReleaseLock, TakeLock
from tests.support.api import syncs
from tests.support.catalog_driver import T0_MS, CatalogDriver
from tests.support.examples import examples
from tests.support.oracles import catalog_invariants
from tests.unit.registry.routing.canaries.release_world import SHOP, shop_with


class Web(CatalogDriver):
    """Each id begins with its version, and is its host."""

    def __init__(self, *ids, schema=13):
        super().__init__()
        self.machine = ReplicatedCatalog()
        self.machine.agreed(schema)
        self.catalog = self.machine.catalog
        for one in ids:
            self.start(one)

    def start(self, service_id, **fields):
        fields = {"host": service_id, "version": service_id[:2]} | fields
        self.register(service_id, **fields)

    def roll_back(self, unlist=True):
        view, policy = (
            self.catalog.service("web"),
            self.catalog.policies.in_force("web"),
        )
        planner = Planner("web", view, policy, None, "round_robin")
        policy, release = planner.roll_back("v2", 1, unlist=unlist)
        self.apply(SetPolicy(name="web", policy=policy, release=release, at_ms=T0_MS))

    def elect(self, service_id):
        terms = Terms(15.0, ties=(Tie(service_id, listed_in="web"),), owner="me")
        self.apply(TakeLock(session_id="leader:web", terms=terms, at_ms=T0_MS))

    @property
    def listed(self):
        catalog_invariants.check(self.machine.state)
        view = self.catalog.service("web")
        return {one.registration.service_id for one in view.listed} if view else set()


def key(host):
    return "web", host, 8500


def versions(shop):
    return {one.registration.version for one in shop.catalog.service(SHOP).listed}


@pytest.mark.parametrize("schema", [12, 13])
def test_instances_that_restart_or_come_later_are_unlisted_from_schema_13(schema):
    web = Web("v1a", "v2a", schema=schema)
    web.roll_back()
    web.start("v2a")
    web.start("v2b")
    assert web.listed == ({"v1a"} if schema == 13 else {"v1a", "v2a", "v2b"})


def test_the_version_returns_while_the_others_are_cut_off():
    web = Web("v1a", "v2a")
    web.roll_back()
    web.set_breaker(key("v1a"), BreakerState.OPEN)
    assert web.listed == {"v2a"}
    web.set_breaker(key("v1a"), BreakerState.CLOSED)
    assert web.listed == {"v1a"}


def test_losing_all_instances_at_once_is_an_outage():
    web = Web("v1a", "v2a")
    web.roll_back()
    web.expire("v1a", "v2a")
    assert web.catalog.state_of("web") == "down"


def test_a_persons_drain_outlasts_the_unlisting():
    web = Web("v1a", "v2a", "v2b")
    web.roll_back()
    web.drain(key("v2a"))
    web.set_policy("web", None)
    assert web.listed == {"v1a", "v2b"}


@pytest.mark.parametrize("end", ["release", "backup"])
def test_a_leader_is_spared_until_its_lead_ends(end):
    web = Web("v1a", "v2a", "v2b")
    web.elect("v2a")
    web.roll_back()
    list(web.machine.restore(iter(web.snapshot())))
    assert web.listed == {"v1a", "v2a"}
    if end == "backup":
        web.machine.begin_cluster_at(1_000)
    else:
        web.apply(ReleaseLock(name="leader:web", owner="me", at_ms=T0_MS))
    assert web.listed == {"v1a"}


def test_a_tag_or_route_of_the_canary_spares_one_instance_and_the_service_all():
    web = Web("v1a")
    web.set_policy("web", Policy(routes=(Route({"tester": "1"}, Subset("v2")),)))
    for one in ("v2a", "v2b", "v2c", "v2d"):
        web.start(one, tags=("canary",))
    web.roll_back()
    assert web.listed == {"v1a", "v2a"}
    web.deregister("v2a")
    assert web.listed == {"v1a", "v2b"}
    web.set_breaker(key("v2b"), BreakerState.OPEN)
    assert web.listed == {"v1a", "v2c"}
    web.deregister("v1a")
    assert web.listed == {"v2c", "v2d"}


@pytest.mark.parametrize("contenders", [["v2"], ["v2", "v1"]])
async def test_an_unlisted_instance_leads_if_no_other_wants_to(contenders, monkeypatch):
    monkeypatch.setattr(requests, "HEAD_START_S", 0.01)
    shop = await rolled_back()
    context = shop.cases.context
    locks = requests.Locks(context, SharedBarriers(shop.cases.consensus))
    terms = {"ttl_s": 15.0, "holder": "", "deadline_s": shop.cases.now_s + 5}
    takes = [
        locks.take(Contender("leader:shop", v), service_id=shop.ids[v][0], **terms)
        for v in contenders
    ]
    await asyncio.gather(*takes, return_exceptions=True)
    leaders = [one for one in shop.catalog.service(SHOP).listed if one.is_elected]
    assert [one.registration.version for one in leaders] == contenders[-1:]


async def test_a_sync_is_still_needed_if_all_its_copies_are_unlisted():
    async with syncs.registry() as bed:
        await bed.once(syncs.pod(1, host="127.0.0.1", port=2, version="v2"))
        old = {"name": "shop", "host": "127.0.0.1", "port": 1, "version": "v1"}
        await bed.api.request("POST", "/register", body=old)
        order = {"version": "v2", "unlist": True}
        await bed.api.request("POST", "/services/shop/canary/abort", body=order)
        assert len(bed.listed()) == 1
        assert bed.catalog.copies.has_undrained("east")


async def test_undrain_says_why_the_instance_stays_off_the_lists():
    shop = await rolled_back()
    with pytest.raises(NotDrained, match="rolled back and unlisted"):
        await shop.cases.drains.undrain(shop.ids["v2"][0], deadline_s=shop.cases.now_s)


def test_a_registration_does_not_look_at_the_other_instances(monkeypatch):
    web, seen = Web("v1a", *(f"v2-{n}" for n in range(20))), []
    web.roll_back()
    monkeypatch.setattr(unlistings, "is_forced_open", seen.append)
    for one in ("v1a", "v1b", "v2a"):
        web.start(one)
    assert len(seen) == 1


def change_at_random(web, random):
    ids = ["v1a", "v1b", "v2a", "v2b", "v2c", "v3a"]
    one, pick = random.choice(ids), random.choice
    match random.randrange(9):
        case 0:
            web.set_status(one, pick([Status.HEALTHY, Status.UNHEALTHY]))
        case 1:
            web.expire(*random.sample(ids, pick([1, 3, 6])))
        case 2:
            web.deregister(one)
        case 3:
            pick([web.drain, web.undrain, web.undrain])(key(one))
        case 4:
            state = pick(["half_open", "forced_open", "closed"])
            web.set_breaker(key(one), BreakerState(state))
        case _:
            tags, zone = pick([(), ("x",), ("x", "y")]), pick("ab")
            web.start(one, tags=tags, zone=zone, host=pick([one, one, "v1a"]))


def what_callers_find(web):
    view = web.catalog.service("web")
    tags = {tag for one in view.listed for tag in one.registration.tags} if view else ()
    gaps = reach_of(web.catalog, "web").gaps
    relapses = web.catalog.setbacks.relapses.get("web")
    return tags, gaps, web.catalog.outages.get("web"), relapses


@pytest.mark.slow
def test_unlisting_neither_causes_nor_hides_an_outage():
    """``listed`` also compares each instance with the naive model."""
    differences = 0
    for seed in range(examples(160)):
        random, plain, web = Random(seed), Web("v1a", "v2a"), Web("v1a", "v2a")
        subset = random.choice([Subset("v2", ("y",)), Subset(zone="b")])
        balancing = Balancing(zone=random.choice(list(ZoneUse)))
        for one in (plain, web):
            one.set_policy(
                "web", Policy(balancing, routes=(Route({"a": "1"}, subset),))
            )
            one.roll_back(unlist=one is web)
        for step in range(50):
            for one in (plain, web):
                change_at_random(one, Random(f"{seed} {step}"))
            if random.random() < 0.1:
                list(web.machine.restore(iter(web.snapshot())))
            differences += web.listed != plain.listed
            assert what_callers_find(web) == what_callers_find(plain), (seed, step)
    assert differences > 50


@pytest.mark.slow
def test_a_replica_that_restores_snapshots_does_not_diverge():
    for seed in range(examples(20)):
        steady, restored = twins = Web("v1a", "v2a"), Web("v1a", "v2a")
        for web in twins:
            web.roll_back()
        for step in range(40):
            for web in twins:
                change_at_random(web, random := Random(f"{seed} {step}"))
                match random.randrange(8):
                    case 0:
                        web.elect(random.choice(["v1a", "v2a", "v2b"]))
                    case 1:
                        web.apply(ReleaseLock(name="leader:web", owner="me", at_ms=0))
                    case 2:
                        policy = web.catalog.policies.in_force("web")
                        balancing = Balancing(zone=random.choice(list(ZoneUse)))
                        web.set_policy("web", replace(policy, balancing=balancing))
            chunks = restored.snapshot()
            assert chunks == steady.snapshot(), (seed, step)
            list(restored.machine.restore(iter(chunks)))
            assert restored.listed == steady.listed, (seed, step)


async def rolled_back(*more):
    shop = await shop_with("v1", "v2", *more)
    await shop.roll_back("v2", unlist=True)
    assert versions(shop) == {"v1"}
    return shop


async def test_releasing_or_promoting_the_version_lists_it_again():
    released, promoted = await rolled_back(), await rolled_back()
    await released.share("v2", 5)
    await promoted.promote("v2")
    assert versions(released) == versions(promoted) == {"v1", "v2"}


async def test_it_stays_unlisted_through_the_release_of_another_version():
    shop = await rolled_back()
    await shop.roll_back()
    await shop.start("v3")
    await shop.wait(NEEDLESS_S)
    assert shop.shares.keys() == {"v1", "v3"}
    await shop.share("v3", 5)
    await shop.promote()
    assert versions(shop) == {"v1", "v3"}
    await shop.roll_back(unlist=True)
    assert versions(shop) == {"v1"}


async def test_the_first_instance_of_a_later_version_is_not_swamped():
    shop = await rolled_back("v2", "v2")
    await shop.stop("v1")
    await shop.start("v3")
    await shop.wait()
    assert (versions(shop), shop.shares) == ({"v2", "v3"}, {"v2": 100})


@pytest.mark.parametrize("away_s", [NEEDLESS_S - 1, NEEDLESS_S])
async def test_it_ends_when_the_leader_removes_the_split(away_s):
    shop = await rolled_back()
    await shop.stop("v2")
    await shop.wait(away_s)
    await shop.start("v2")
    assert ("v2" in versions(shop)) == (away_s == NEEDLESS_S)


async def test_only_a_policy_with_another_split_ends_it_and_an_undo_restores_it():
    shop = await rolled_back()
    await shop.write(full(shop.policy) | {"retry": {"attempts": 4}})
    assert versions(shop) == {"v1"}
    await shop.write({})
    assert versions(shop) == {"v1", "v2"}
    former = shop.catalog.policies.changes(SHOP)[-2]
    await shop.cases.routing.policies.restore(
        SHOP, former, expected=-1, deadline_s=shop.cases.now_s, by=""
    )
    assert versions(shop) == {"v1"}
