"""Which known names are suggested for a mistyped one."""

import asyncio
import random

from registry.discovery.nearest import CANDIDATES, nearest_names
from registry.limits.budgets.pacer import Pacer


async def nearest(query: str, *names: str) -> tuple[str, ...]:
    """Return the best five of the names."""
    return await nearest_names(query, names, 5, Pacer().lane("why"))


async def test_case_and_separators_do_not_matter() -> None:
    found = await nearest("billing_API", "billing-apis", "billing-api")
    assert found[0] == "billing-api"


async def test_a_missing_extra_or_swapped_letter_is_forgiven() -> None:
    for slip in ("biling", "billingg", "blilings", "billign"):
        assert await nearest(slip, "orders", "billing", "web") == ("billing",)


async def test_part_of_a_name_finds_the_whole_name() -> None:
    assert await nearest("billing", "team-a-billing", "web") == ("team-a-billing",)
    assert await nearest("api", f"{'long-' * 20}api", "web") == (f"{'long-' * 20}api",)


async def test_names_with_nothing_in_common_are_not_suggested() -> None:
    assert await nearest("billing", "orders", "b", "web") == ()
    assert await nearest("", "orders", "b") == ()


async def test_the_best_match_is_found_behind_many_similar_names() -> None:
    names = [f"service-{n:05}" for n in range(10_000)]
    assert (await nearest("service-01234x", *names))[0] == "service-01234"


async def test_long_names_do_not_take_quadratic_time() -> None:
    """To compare all of these letter by letter would take minutes."""
    chance = random.Random(1)
    names = ["".join(chance.choices("ab", k=255)) for _ in range(20 * CANDIDATES)]
    async with asyncio.timeout(10):
        await nearest("ab" * 256, *names)
