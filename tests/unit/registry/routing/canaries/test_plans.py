"""What each step of a release does to the shares of the versions."""

from contextlib import suppress
from random import Random

import pytest

from registry.errors import CanaryRefused, UnknownVersion
from registry.model import Status
from registry.routing.policies.document import full
from registry.routing.policies.policies import parsed
from registry.state.catalog.policies.policy_history import ReleasePhase
from tests.unit.registry.routing.canaries.release_world import SHOP, shop_with, split


async def test_the_other_versions_divide_the_rest_by_their_instances():
    shop = await shop_with("v0", "v1", "v1", "v2")

    await shop.share("v2", 10)

    assert shop.shares == {"v0": 30, "v1": 60, "v2": 10}


async def test_shares_that_were_set_by_hand_keep_their_proportions():
    shop = await shop_with("v0", "v1", "v2")
    await shop.write(split(v0=20, v1=80))

    await shop.share("v2", 10)
    await shop.wait()
    assert shop.shares == {"v0": 18, "v1": 72, "v2": 10}

    await shop.roll_back()
    await shop.stop("v2")
    await shop.wait(3_600)
    assert shop.shares == {"v0": 20, "v1": 80}


async def test_a_version_that_a_route_kept_out_stays_out():
    shop = await shop_with("v0", "v1", "v2")
    await shop.write({"routes": [{"subset": {"version": "v1"}}]})

    await shop.share("v2", 10)
    await shop.wait()

    assert shop.shares == {"v1": 90, "v2": 10}


async def test_the_rest_of_the_policy_and_the_conditions_of_the_route_stay():
    shop = await shop_with()
    await shop.start("v1", "v2", tags=("live",))
    await shop.start("test")
    by_header = {"match": {"header.x-test": "1"}, "subset": {"version": "test"}}
    routes = [by_header, {"subset": {"tags": ["live"]}}]
    document = {"routes": routes, "retry": {"attempts": 5}, "failover": ["shop-dr"]}
    await shop.write(document)

    await shop.share("v2", 10)
    assert shop.shares == {"v1": 90, "v2": 10}
    await shop.promote()
    await shop.stop("v1")
    await shop.wait(600)

    assert shop.policy == parsed(document, SHOP)


@pytest.mark.parametrize(("lost", "left"), [("v1", "v2"), ("v2", "v1")])
@pytest.mark.parametrize("step", ["share", "promote", "roll_back"])
async def test_no_call_fails_when_one_side_loses_its_instances(step, lost, left):
    shop = await shop_with("v1", "v2")
    await shop.share("v2", 10)
    if step != "share":
        await getattr(shop, step)()

    await shop.stop(lost)

    assert shop.shares == {left: 100}


async def test_a_step_that_is_repeated_changes_nothing():
    shop = await shop_with("v1", "v2")
    for step in (lambda: shop.share("v2", 10), shop.promote, shop.roll_back):
        await step()
        position = shop.catalog.policies.get(SHOP).position
        shop.clock.advance(1)
        await step()
        assert shop.catalog.policies.get(SHOP).position == position


async def test_a_promotion_can_be_rolled_back_but_revives_no_older_failure():
    shop = await shop_with("v1", "bad", "v2")
    await shop.roll_back("bad")
    await shop.share("v2", 10)
    await shop.promote()
    assert shop.shares == {"v2": 100}

    await shop.roll_back()

    assert shop.shares == {"v1": 100}


async def test_a_canary_without_instances_can_be_rolled_back_and_stays_out():
    shop = await shop_with("v1", "v2")
    await shop.share("v2", 10)
    await shop.stop("v2")

    await shop.roll_back()
    await shop.wait(300)
    await shop.start("v2")
    await shop.wait()

    assert shop.shares == {"v1": 100}


async def test_the_smallest_share_of_a_written_split_is_its_canary():
    shop = await shop_with("v1", "v2")
    await shop.write(split(v2=5, v1=95))

    await shop.promote()

    assert shop.shares == {"v2": 100}


async def test_a_rollback_mends_a_split_with_a_mistyped_version():
    shop = await shop_with("v1", "canary")
    await shop.write(split(V1=95, canary=5))

    await shop.roll_back()

    assert [
        share.subset.version for share in shop.policy.routes[0].split if share.pct
    ] == ["v1"]


async def test_an_edit_that_keeps_the_split_keeps_the_release():
    shop = await shop_with("v1", "v2")
    await shop.share("v2", 75)

    await shop.write(full(shop.policy) | {"retry": {"attempts": 5}})
    await shop.promote()

    assert (shop.shares, shop.policy.retry.attempts) == ({"v2": 100}, 5)


async def test_each_step_is_later_than_the_last_even_if_the_clock_is_not():
    shop = await shop_with("v1", "v2")
    await shop.share("v2", 5)
    first = shop.catalog.policies.release(SHOP)

    shop.clock.advance(-5)
    await shop.share("v2", 25)

    second = shop.catalog.policies.release(SHOP)
    assert (second.began_ms, second.step_ms) == (first.began_ms, first.step_ms + 1)


async def test_refusals_say_why():
    shop = await shop_with("v1")
    with pytest.raises(UnknownVersion, match=r"version V1; did you mean v1\?"):
        await shop.share("V1", 10)
    with pytest.raises(CanaryRefused, match="no other version of shop has a healthy"):
        await shop.share("v1", 10)
    with pytest.raises(CanaryRefused, match="no other version of shop has a healthy"):
        await shop.roll_back("v1")
    with pytest.raises(CanaryRefused, match="has no canary"):
        await shop.promote()

    await shop.start("", "v2", "v3")
    with pytest.raises(CanaryRefused, match="have no version"):
        await shop.share("v2", 10)

    await shop.stop("")
    await shop.share("v2", 10)
    with pytest.raises(CanaryRefused, match="v2 of shop is being released"):
        await shop.share("v3", 10)
    await shop.cases.report(shop.ids["v2"][0], Status.UNHEALTHY)
    with pytest.raises(CanaryRefused, match="no healthy instance to take all calls"):
        await shop.promote()
    await shop.roll_back()
    with pytest.raises(CanaryRefused, match="v2 was rolled back"):
        await shop.promote()

    by_zone = [{"subset": {"zone": zone}, "pct": 50} for zone in "ab"]
    await shop.write({"routes": [{"split": by_zone}]})
    with pytest.raises(CanaryRefused, match="by more than their version"):
        await shop.share("v3", 10)


async def test_a_refusal_names_the_retired_versions_that_could_take_the_calls():
    shop = await shop_with("v1", "v2", "v3")
    await shop.promote("v2")
    await shop.roll_back("v3")

    with pytest.raises(CanaryRefused, match="but for the retired v1, v3"):
        await shop.roll_back("v2")


async def test_more_versions_than_a_split_can_name_are_refused():
    shop = await shop_with(*(f"v{number}" for number in range(16)))

    with pytest.raises(CanaryRefused, match="a split can name 15"):
        await shop.share("v1", 10)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_any_order_of_steps_and_deployments_keeps_the_promises(seed):
    random, shop = Random(seed), await shop_with("v1")
    for _ in range(60):
        version = random.choice(["v1", "v2", "v3", "v4"])
        with suppress(CanaryRefused, UnknownVersion):
            match random.randrange(8):
                case 0 | 1:
                    await shop.start(version)
                case 2 if version in shop.ids:
                    await shop.stop(version, random.choice([1, None]))
                case 3 | 4:
                    await shop.share(version, random.choice([0.1, 5, 50, 99.9]))
                case 5:
                    await shop.promote()
                    assert (
                        shop.catalog.policies.release(SHOP).phase
                        is ReleasePhase.PROMOTED
                    )
                case 6:
                    await shop.roll_back()
        await shop.wait(random.choice([1, 1, 1, 700]))

        present = {version for version, ids in shop.ids.items() if ids}
        assert round(sum(shop.shares.values()), 1) == 100 * bool(present)
        if (release := shop.catalog.policies.release(SHOP)) is None:
            assert shop.shares.keys() == present
            continue
        pcts = {s.subset.version: s.pct for s in shop.policy.routes[-1].split}
        retired = {version for version, pct in pcts.items() if not pct}
        if others := present - retired - {release.version}:
            assert shop.shares.keys() == present - retired
        if others and release.phase is ReleasePhase.RUNNING:
            own = pcts[release.version] * (release.version in present)
            assert shop.shares.get(release.version, 0) == own


async def test_a_rollback_does_not_take_the_calls_of_instances_without_a_version():
    shop = await shop_with("", "", "", "v1", "v2")

    with pytest.raises(CanaryRefused, match="have no version"):
        await shop.roll_back("v2")
