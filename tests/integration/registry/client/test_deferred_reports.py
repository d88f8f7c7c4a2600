"""A busy replica defers a client's successes, and its stream ends that."""

import asyncio
import time

import pytest

from registry.client.calling import reporter
from registry.state.catalog.commands import Counts, Heard, Outcomes
from tests.integration.registry.client.bed import HOST, bed, canary
from tests.support.until import WAIT_S, until


async def fail_elsewhere(made):
    failure = Heard(("shop", HOST, 1), 0, "another caller", Counts(errors=1))
    await made.api.context.propose(Outcomes(replica="b", items=(failure,), at_ms=1))


async def release(made):
    await made.put(routes=[canary(10)])


async def lose_stream(made):
    made.client._views.feed.renamed()


@pytest.mark.parametrize("news", [fail_elsewhere, release, lose_stream])
async def test_news_of_a_service_make_its_deferred_successes_due(news, monkeypatch):
    for name in ("SUCCESS_S", "SPREAD_S", "BEHIND_S"):
        monkeypatch.setattr(reporter, name, 0.01)
    async with bed() as made:
        await made.start(1, version="v1")
        made.api.context.reports.deferrals.is_busy = True
        await made.client.calls.view("shop")
        tally = made.client._reporter._tally
        await until(lambda: made.client._reporter.is_followed("shop"))

        tally._phase_s = time.monotonic()  # So the deferral has its whole length.
        async with asyncio.timeout(WAIT_S):
            while not tally.due_s or tally.due_s < time.monotonic() + 10:
                await asyncio.sleep(0.02)
                await made.ports()
        ends_s = tally.due_s
        made.client._reporter._task.cancel()  # So only the news can change that time.

        await news(made)
        await until(lambda: tally.due_s < ends_s)
        assert [one.service for one in tally.take(tally.due_s)] == ["shop"]
