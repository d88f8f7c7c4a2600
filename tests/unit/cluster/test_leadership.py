"""Duties run while we lead, all of them, and never silently not."""

import asyncio
from typing import NoReturn

import pytest

from cluster.replica import Leadership


class Watched:
    """A `Leadership` with one duty; notes both and fatal errors."""

    def __init__(self) -> None:
        self.reasons: list[str] = []
        self.log: list[str] = []
        self.leadership = Leadership(self.fatal)

    def fatal(self, reason: str) -> NoReturn:
        """Note the reason; the duty's task ends."""
        self.reasons.append(reason)
        raise asyncio.CancelledError

    async def duty(self) -> None:
        """Run until cancelled."""
        self.log.append("begins")
        try:
            await asyncio.Event().wait()
        finally:
            self.log.append("ends")


async def turns() -> None:
    """Let tasks go on."""
    for _ in range(5):
        await asyncio.sleep(0)


async def test_a_duty_runs_only_while_the_replica_leads() -> None:
    watched = Watched()
    watched.leadership.add("sweep", watched.duty)
    await turns()
    assert watched.log == []
    watched.leadership.update(is_leading=True)
    await turns()
    assert watched.log == ["begins"]
    watched.leadership.update(is_leading=False)
    await turns()

    assert watched.log == ["begins", "ends"]
    assert watched.reasons == []


async def test_a_duty_starts_again_with_each_leadership() -> None:
    watched = Watched()
    watched.leadership.add("sweep", watched.duty)
    for is_leading in (True, True, False, False, True):
        watched.leadership.update(is_leading=is_leading)
        await turns()

    assert watched.log == ["begins", "ends", "begins"]
    watched.leadership.update(is_leading=False)
    await turns()


async def test_a_duty_starts_again_only_after_its_last_run_has_ended() -> None:
    """A replica that leads again soon may still have many probes to cancel.

    A former run that ends late must not clean up what the new run uses.
    """
    watched = Watched()

    async def slow_to_end() -> None:
        try:
            await watched.duty()
        finally:
            await turns()
            watched.log.append("has ended")

    watched.leadership.add("sweep", slow_to_end)
    for is_leading in (True, False, True, False, True):
        watched.leadership.update(is_leading=is_leading)
        await asyncio.sleep(0)
    await turns()
    await turns()

    assert watched.log == ["begins", "ends", "has ended", "begins"]
    watched.leadership.update(is_leading=False)
    await turns()
    await turns()


async def test_a_duty_that_fails_ends_the_replica() -> None:
    watched = Watched()

    async def failing() -> None:
        raise ValueError("broken")

    watched.leadership.add("sweep", failing)
    watched.leadership.update(is_leading=True)
    await turns()

    assert watched.reasons == ["duty sweep failed: ValueError: broken"]


async def test_a_duty_that_returns_ends_the_replica() -> None:
    watched = Watched()

    async def returning() -> None:
        """Return."""

    watched.leadership.add("sweep", returning)
    watched.leadership.update(is_leading=True)
    await turns()

    assert watched.reasons == ["duty sweep ended while leading"]


@pytest.mark.parametrize("is_leading", [True, False])
async def test_repeating_the_same_state_changes_nothing(is_leading: bool) -> None:
    watched = Watched()
    watched.leadership.add("sweep", watched.duty)
    for _ in range(3):
        watched.leadership.update(is_leading=is_leading)
        await turns()

    assert watched.log == (["begins"] if is_leading else [])
    watched.leadership.update(is_leading=False)
    await turns()
