"""What has changed since an index, and which watchers are woken."""

import asyncio

import pytest

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import LoopClock
from registry.discovery.registration.drains import DrainRequest
from registry.discovery.watch import MAX_WOKEN, Watch
from registry.errors import IndexUnknownHistory, NoLeader
from registry.model import Status
from tests.support.api.use_cases import UseCases
from tests.support.simulation.virtual import virtually

WEB = ("web", "10.0.0.1", 80)


class Watched(UseCases):
    def __init__(self) -> None:
        super().__init__(clock=LoopClock())

    def waiting(
        self, name: str | None, index: int, wait_s: float = 60.0
    ) -> asyncio.Task[bool]:
        """Start to wait for a service."""
        return asyncio.create_task(
            self.watch.wait(name, index, deadline_s=self.now_s + wait_s)
        )


@virtually
async def test_a_change_wakes_only_watchers_of_that_service() -> None:
    cases = Watched()
    await cases.register("web")
    web, other = cases.waiting("web", 1), cases.waiting("db", 1)

    await cases.register("web", port=81)

    assert await web
    assert not other.done()
    await cases.register("db")
    assert await other


@virtually
async def test_a_renewal_wakes_no_watcher() -> None:
    cases = Watched()
    service_id = await cases.register("web")
    web, anything = cases.waiting("web", 1, 5.0), cases.waiting(None, 1, 5.0)

    await cases.registrar.heartbeat(service_id, deadline_s=cases.now_s)

    assert (await web, await anything) == (False, False)


@virtually
async def test_a_watcher_with_an_older_index_does_not_wait() -> None:
    cases = Watched()
    await cases.register("web")

    assert await cases.watch.wait("web", 0, deadline_s=cases.now_s)


@virtually
async def test_removals_of_other_services_wake_no_watcher_of_a_new_name() -> None:
    cases = Watched()
    service_id = await cases.register("old")
    await cases.registrar.deregister(service_id, deadline_s=cases.now_s)

    assert not await cases.watch.wait("new", 1, deadline_s=cases.now_s)
    assert await cases.watch.wait("old", 1, deadline_s=cases.now_s)


@virtually
async def test_the_end_of_a_drain_without_instances_wakes_no_watcher() -> None:
    """The list and its index do not change. A watcher that was woken would ask with the
    same index, and be woken again and again.
    """
    cases = Watched()
    gone = await cases.register("web")
    await cases.register("web", port=81)
    await cases.drains.drain(gone, DrainRequest(), deadline_s=cases.now_s)
    await cases.registrar.deregister(gone, deadline_s=cases.now_s)
    told = cases.discovery.service_index("web")

    await cases.drains.undrain(gone, deadline_s=cases.now_s)

    assert cases.discovery.service_index("web") == told
    assert not await cases.watch.wait("web", told, deadline_s=cases.now_s + 1.0)


@virtually
async def test_thousands_of_watchers_are_woken_in_slices() -> None:
    cases = Watched()
    many = [cases.waiting("web", 0) for _ in range(2 * MAX_WOKEN + 1)]
    await asyncio.sleep(0)

    await cases.register("web")

    assert all(await asyncio.gather(*many))


@virtually
async def test_a_stop_wakes_all_watchers() -> None:
    cases = Watched()
    web = cases.waiting("web", 0)
    await asyncio.sleep(0)

    cases.watch.close()

    assert not await web


@virtually
async def test_a_watcher_that_comes_during_a_stop_waits_for_a_moment() -> None:
    """It must be answered before the end, but should not be back at once."""
    cases = Watched()
    cases.watch.close()
    began_s = cases.now_s

    assert not await cases.watch.wait("web", 0, deadline_s=began_s + 60.0)

    assert 0.5 < cases.now_s - began_s < 2.0


async def test_changes_before_the_floor_are_not_known() -> None:
    cases = UseCases()
    watch = Watch(cases.machine, cases.consensus, cases.clock, max_remembered=2)
    for port in (80, 81, 82):
        await cases.register("web", port=port)

    assert watch.since(0) is None
    assert watch.since(1) == [(n, ("web", "10.0.0.1", 78 + n + 1)) for n in (2, 3)]
    assert watch.since(2, {"db"}) == []
    assert watch.has_changed("web", 0)


async def test_an_installed_snapshot_clears_the_remembered_changes() -> None:
    cases = UseCases()
    await cases.register("web")
    follower = AgreedMachine()
    watch = Watch(follower, cases.consensus, cases.clock)
    for _ in follower.restore(iter(cases.machine.snapshot())):
        pass

    assert watch.since(0) is None
    assert watch.since(1) == []
    assert (watch.has_changed("web", 0), watch.has_changed("web", 1)) == (True, False)


async def test_an_index_that_was_never_reached_is_refused() -> None:
    cases = UseCases()
    await cases.register("web")

    await cases.watch.confirm(1, deadline_s=cases.now_s)
    with pytest.raises(IndexUnknownHistory, match="is at 1"):
        await cases.watch.confirm(2, deadline_s=cases.now_s)


async def test_an_unknown_index_needs_a_leader() -> None:
    cases = UseCases()
    cases.consensus.silent_leader(2.0)

    with pytest.raises(NoLeader):
        await cases.watch.confirm(2, deadline_s=cases.now_s)


async def test_a_changed_status_is_a_change() -> None:
    cases = UseCases()
    service_id = await cases.register("web")
    await cases.report(service_id, Status.UNHEALTHY)

    assert cases.watch.since(1) == [(cases.discovery.service_index("web"), WEB)]
