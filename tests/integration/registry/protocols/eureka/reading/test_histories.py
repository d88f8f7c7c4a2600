"""Random histories, which models of the real clients follow at changing replicas."""

from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

import pytest

from registry.model import BreakerState, Status
from registry.protocols.eureka.reading.answers import Query
from registry.protocols.eureka.stored import Original, as_annotation, identity_of
from registry.state.catalog.commands import SCHEMA, Separate, Separation
from registry.state.catalog.records import key_of
from registry.state.catalog.rules import SchemaOf
from tests.integration.registry.protocols.eureka.reading.clients import (
    Instance,
    JavaClient,
    JsClient,
    PythonClient,
    address_of,
)
from tests.integration.registry.protocols.eureka.reading.replicas import (
    DELTA,
    JS_DELTA,
    WHOLE,
    Cluster,
    Replica,
    cluster,
    instances_of,
)
from tests.support.catalog_driver import unlisten
from tests.support.examples import examples

ROUNDS = 80
# The first two have one application.
NAMES = ("web", "web-admin", "db")


def change(world: Cluster, random: Random) -> None:
    choice, driver = random.choice, world.driver
    own = f"id-{random.randrange(8)}"
    registration = world.catalog.registration(own)
    if registration is None or random.random() < 0.3:
        add_random_instance(world, random, own)
        return
    key, now_ms = key_of(registration), world.clock.wall_ms()
    status = choice((Status.HEALTHY, Status.HEALTHY, Status.UNHEALTHY))
    breaker = choice((*list(BreakerState), *[BreakerState.OPEN] * 3))
    choice(
        (
            lambda: choice((driver.deregister, driver.expire))(own, at_ms=now_ms),
            lambda: choice((driver.drain, driver.undrain, driver.undrain))(key),
            lambda: driver.set_status(own, status, "reported", by_service=True),
            lambda: driver.set_breaker(key, breaker),
        )
    )()


def add_random_instance(world: Cluster, random: Random, own: str) -> None:
    choice = random.choice
    name = choice(NAMES)
    host = f"{name}-{random.randrange(3)}"
    more: dict[str, Any] = {"metadata": {"round": random.randrange(1_000)}}
    if random.random() < 0.5:
        original = Original(
            app=name.partition("-")[0].upper(),
            instance_id=own,
            host_name=host,
            port=80,
            vip_address=choice((name, f"{name},all")),
        )
        more["annotations"] = (as_annotation(original),)
    world.register(own, name, host, weight=choice((0, 1, 1)), **more)


def split_one(world: Cluster, random: Random) -> None:
    """Do a part of what follows `upgrade finalize`."""
    world.machine.agreed(SCHEMA)
    found = world.catalog.registration(f"id-{random.randrange(8)}")
    if found is not None and found.annotations:
        item = Separation(found.service_id, found.generation, ())
        world.driver.apply(Separate(items=(item,), at_ms=world.clock.wall_ms()))


def callable_ones(world: Cluster, names: tuple[str, ...]) -> set[tuple[str, str]]:
    """Return what our own lists have, without an idle reserve."""
    found: set[tuple[str, str]] = set()
    for view in filter(None, map(world.catalog.service, names)):
        addresses = {key_of(instance.registration) for instance in view.listed}
        listed = [
            each.registration
            for each in view.every()
            if each.status is Status.HEALTHY and key_of(each.registration) in addresses
        ]
        found.update(map(identity_of, [r for r in listed if r.weight] or listed))
    return found


def content(instances: list[Instance]) -> list[str]:
    return sorted(repr({**instance, "actionType": ""}) for instance in instances)


def assert_has_each_address(known: list[Instance], up: list[Instance]) -> None:
    assert set(content(known)) <= set(content(up))
    assert set(map(address_of, known)) == set(map(address_of, up))


async def fetch(replica: Replica, delta: Query, path: str) -> Any:
    return await replica.read(
        delta if path else replace(WHOLE, readable=delta.readable)
    )


def disturb(world: Cluster, replicas: list[Replica], random: Random) -> None:
    """One replica misses changes that leave the hash as it is, and gets a snapshot."""
    at = random.randrange(2)
    unlisten(world.machine, replicas[at].mirror)
    for own in random.sample(range(8), 2):
        gone = world.catalog.registration(f"id-{own}")
        if gone is not None and len(world.catalog.instances.slot_of(gone).ids) == 1:
            world.deregister(gone.service_id)
            new = f"{gone.name}-{world.driver.index}"
            world.register(gone.service_id, gone.name, new)
    world.machine.listen(replicas[at].mirror)
    replicas[at].mirror.restored()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(8)))
async def test_clients_that_switch_replicas_always_have_the_full_list(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    random = Random(seed)
    readable = ("web", "d*") if seed % 2 else None
    # So that changes wait, and meet a scan.
    budget_s = random.choice((0.00013, 0.01))
    monkeypatch.setattr("registry.limits.budgets.pacer.GRACE_S", budget_s)
    monkeypatch.setattr("registry.limits.budgets.pacer.TURN_S", budget_s)
    delta = replace(DELTA, readable=readable)
    js_delta = replace(JS_DELTA, readable=readable)
    java, python, js = JavaClient(), PythonClient(), JsClient()
    by_delta_alone = 0
    async with cluster(SchemaOf.separate_instances - 1) as world:
        replicas = [world.replica(), world.replica()]
        for replica in replicas:
            await replica.read(WHOLE)
        for turn in range(ROUNDS):
            if turn > ROUNDS / 3:
                split_one(world, random)
            for _ in range(random.randrange(6)):
                change(world, random)
            if random.random() < 0.04:
                disturb(world, replicas, random)
            for replica in replicas:
                await replica.mirror.settle()
            world.clock.advance(random.choice((1, 30, 170)))

            first, second = random.sample(replicas, 2)
            must_read = not java.apps or not first.mirror.is_complete
            full_reads = java.full_reads
            await java.refresh(partial(fetch, first, delta))
            await python.refresh(partial(fetch, second, delta))
            await js.refresh(partial(fetch, random.choice(replicas), js_delta))
            by_delta_alone += not must_read and java.full_reads == full_reads

            whole, other = [await fetch(each, delta, "") for each in replicas]
            assert whole["versions__delta"] == other["versions__delta"]
            wanted = instances_of(whole)
            up = [instance for instance in wanted if instance["status"] == "UP"]
            names = ("web", "db") if readable else NAMES
            identities = {(each["app"], each["instanceId"]) for each in up}
            assert identities == callable_ones(world, names)
            assert content(java.instances()) == content(wanted)
            assert content(python.instances()) == content(wanted)
            for app in {*js.apps, *[each["app"] for each in up]}:
                of_app = [each for each in up if each["app"] == app]
                assert_has_each_address(js.apps.get(app, []), of_app)
            for vip, known in js.vips.items():
                with_vip = [i for i in up if vip in i["vipAddress"].split(",")]
                assert_has_each_address(known, with_vip)
    assert by_delta_alone > ROUNDS / 2
