"""The leader keeps a forgotten split from harming later versions."""

import pytest

from registry.routing.policies.document import full
from tests.unit.registry.routing.canaries.release_world import SHOP, shop_with, split


async def promoted():
    shop = await shop_with("v1", "v2", "v2", "v2")
    await shop.share("v2", 10)
    await shop.promote()
    return shop


async def test_a_later_version_gets_calls_and_the_former_one_gets_none():
    shop = await promoted()

    await shop.start("v3")
    await shop.wait()
    assert shop.shares == {"v2": 75, "v3": 25}

    await shop.stop("v2", 2)
    await shop.wait(3_600)
    assert shop.shares == {"v2": 50, "v3": 50}


async def test_a_later_version_gets_calls_without_a_leader_if_it_is_alone():
    shop = await promoted()

    await shop.stop("v1")
    await shop.stop("v2")
    await shop.start("v3")

    assert shop.shares == {"v3": 100}


async def test_the_canary_keeps_its_share_while_the_other_version_is_replaced():
    shop = await shop_with("v1", "v2")
    await shop.share("v2", 10)

    await shop.start("v1.1")
    await shop.wait()
    await shop.stop("v1")

    assert shop.shares == {"v1.1": 90, "v2": 10}


@pytest.mark.parametrize("gone", ["v1", "v2"])
async def test_a_split_ends_ten_minutes_after_one_of_its_sides(gone):
    shop = await promoted()
    await shop.stop(gone)

    await shop.wait(599)
    assert shop.catalog.policies.get(SHOP) is not None
    await shop.wait(1)
    assert (shop.catalog.policies.get(SHOP), shop.catalog.policies.release(SHOP)) == (
        None,
        None,
    )


async def test_a_release_that_was_never_promoted_ends_once_only_its_version_is_left():
    shop = await shop_with("v1", "v2")
    await shop.share("v2", 10)
    await shop.stop("v1")

    await shop.wait(600)

    assert shop.catalog.policies.get(SHOP) is None


async def test_a_retired_version_that_keeps_coming_back_stays_out():
    shop = await shop_with("v1", "v2")
    await shop.roll_back("v2")

    for _ in range(3):
        await shop.stop("v2")
        await shop.wait(400)
        await shop.start("v2")
        await shop.wait()

    assert shop.shares == {"v1": 100}


async def test_a_split_that_people_wrote_is_left_alone():
    shop = await shop_with("v1", "v3")
    await shop.write(split(**{"v1": 100, "v2": 0, "": 0}))
    position = shop.catalog.policies.get(SHOP).position

    await shop.wait(3_600)

    assert shop.catalog.policies.get(SHOP).position == position


async def test_a_large_roll_out_changes_the_policy_seldom():
    shop = await promoted()
    await shop.start(*["v2"] * 197)
    positions = set()

    for _ in range(200):
        await shop.start("v3")
        await shop.stop("v2", 1)
        await shop.cases.routing.splits.look()
        positions.add(shop.catalog.policies.get(SHOP).position)

    assert (len(positions) < 60, shop.shares) == (True, {"v3": 100})


async def test_a_release_that_was_never_promoted_does_not_swamp_the_next_version():
    shop = await shop_with("v1", "v2", "v2", "v2")
    await shop.share("v2", 10)
    await shop.stop("v1")

    await shop.start("v3")
    await shop.wait()

    assert shop.shares == {"v2": 75, "v3": 25}


@pytest.mark.parametrize(
    ("more", "seconds", "shares"), [(2, 0, {"v3": 100}), (0, 600, {"v2": 75, "v3": 25})]
)
async def test_one_instance_does_not_take_over_from_many_that_stand_in(
    more, seconds, shares
):
    shop = await shop_with("v1", "v2", "v2", "v2")
    await shop.roll_back("v2")
    await shop.stop("v1")

    await shop.start("v3")
    await shop.wait()
    assert shop.shares == {"v2": 100}

    await shop.start(*["v3"] * more)
    await shop.wait(seconds)
    assert shop.shares == shares


async def test_instances_without_a_version_are_retired_only_if_they_came_before():
    earlier, later = await shop_with("", "v2"), await promoted()
    await earlier.promote("v2")
    await later.stop("v1")
    await later.start("")

    await earlier.wait(600)
    await later.wait(600)

    assert (earlier.shares, later.shares) == ({"v2": 100}, {"v2": 75, "": 25})


async def test_a_split_that_people_write_back_is_theirs():
    shop = await promoted()
    in_git = full(shop.policy)
    await shop.start("v3")
    await shop.wait()

    await shop.write(in_git)
    await shop.wait(3_600)

    assert full(shop.policy) == in_git
