"""I10: a replica never passes an empty or older catalog off as true."""

import asyncio

import pytest

from registry.discovery.reads import PLAIN, Consistency, Provenance
from registry.errors import IndexNotReached, NoLeader, NotCaughtUp
from tests.support.api.use_cases import UseCases

CONSISTENT = Consistency(consistent=True)
STALE = Consistency(stale=True)


async def test_a_replica_with_a_leader_answers_at_once() -> None:
    cases = UseCases()

    provenance = await cases.discovery.reach(PLAIN, deadline_s=cases.now_s)

    assert provenance == Provenance()
    assert cases.consensus.barriers == 0


async def test_a_replica_refuses_reads_until_it_has_caught_up() -> None:
    cases = UseCases()
    cases.consensus.not_caught_up("b, c to found the cluster")

    with pytest.raises(NotCaughtUp, match="b, c to found the cluster"):
        await cases.discovery.reach(PLAIN, deadline_s=cases.now_s)


async def test_a_stale_read_is_allowed_and_marked() -> None:
    cases = UseCases()
    await cases.register()
    cases.consensus.not_caught_up()

    provenance = await cases.discovery.reach(STALE, deadline_s=cases.now_s)

    assert provenance.stale


async def test_stale_reads_are_refused_until_the_disk_is_read() -> None:
    cases = UseCases()
    cases.consensus.not_recovered()

    with pytest.raises(NotCaughtUp, match="data directory"):
        await cases.discovery.reach(STALE, deadline_s=cases.now_s)


@pytest.mark.parametrize(("silent_s", "age_ms"), [(0.9, None), (1.5, 1500)])
async def test_answers_show_their_age_after_a_second_without_the_leader(
    silent_s: float, age_ms: int | None
) -> None:
    cases = UseCases()
    cases.consensus.silent_leader(silent_s)

    provenance = await cases.discovery.reach(PLAIN, deadline_s=cases.now_s)

    assert provenance == Provenance(age_ms=age_ms)


async def test_a_consistent_read_waits_for_a_barrier() -> None:
    cases = UseCases()

    await cases.discovery.reach(CONSISTENT, deadline_s=cases.now_s)

    assert cases.consensus.barriers == 1


async def test_a_consistent_read_without_a_leader_fails_at_its_deadline() -> None:
    cases = UseCases()
    cases.consensus.silent_leader(3.0)

    with pytest.raises(NoLeader):
        await cases.discovery.reach(CONSISTENT, deadline_s=cases.now_s)


async def test_min_index_waits_until_this_replica_has_applied_it() -> None:
    cases = UseCases()
    wanted = Consistency(min_index=2)
    reading = asyncio.create_task(
        cases.discovery.reach(wanted, deadline_s=cases.now_s + 60.0)
    )
    await asyncio.sleep(0)

    await cases.consensus.advance_index()
    await asyncio.sleep(0)
    assert not reading.done()
    await cases.consensus.advance_index()

    assert await reading == Provenance()


async def test_an_unreached_min_index_error_names_the_present_index() -> None:
    cases = UseCases()
    await cases.register()

    with pytest.raises(IndexNotReached, match=r"index 5 .* at 1"):
        await cases.discovery.reach(Consistency(min_index=5), deadline_s=cases.now_s)


async def test_a_consistent_read_ends_after_an_election() -> None:
    cases = UseCases()
    cases.consensus.not_caught_up()
    reading = asyncio.create_task(
        cases.discovery.reach(CONSISTENT, deadline_s=cases.now_s + 60.0)
    )
    await asyncio.sleep(0)

    await cases.consensus.elect()

    assert await reading == Provenance()


async def test_counts_are_unknown_before_the_replica_has_caught_up() -> None:
    cases = UseCases()
    cases.consensus.not_caught_up()

    assert cases.discovery.counts() is None
