"""A connection is kept only if its server answers others meanwhile."""

import asyncio
from contextlib import asynccontextmanager, nullcontext

import pytest

from registry.health.probes import trials
from registry.health.probes.kept_connections import MAX_USES
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.servers import OK


class Site:
    """A keep-alive server, and a prober for it."""

    def __init__(self, *, is_serial):
        self.turn = asyncio.Lock() if is_serial else nullcontext()
        self.writers = []

    @asynccontextmanager
    async def running(self):
        async with (
            servers.serving(self._serve) as self.web,
            servers.prober(has_trials=True) as self.prober,
        ):
            yield self

    async def _serve(self, reader, writer):
        self.writers.append(writer)
        async with self.turn:
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(OK)

    async def check(self, times=1):
        for _ in range(times):
            assert (await self.prober.probe(servers.target(self.web.port))).passed
            await end_of_trials(self.prober)

    async def answers_a_user(self):
        async with servers.prober(max_kept=0) as user:
            return (await user.probe(servers.target(self.web.port))).passed


async def end_of_trials(prober):
    await asyncio.gather(*(task for _, task in prober.trials.running.values()))


async def test_one_trial_serves_a_chain_of_connections(monkeypatch):
    monkeypatch.setattr(trials, "TRIAL_EACH_S", 0.0)
    async with Site(is_serial=False).running() as site:
        await site.check(3 * MAX_USES)

        assert site.web.connections == 3 + 1


@pytest.mark.parametrize(("busy_s", "most"), [(60.0, 1), (0.0, trials.MAX_SPOILT)])
async def test_serial_server_stays_free_and_has_few_trials(monkeypatch, busy_s, most):
    monkeypatch.setattr(trials, "TRIAL_S", 0.02)
    monkeypatch.setattr(trials, "BUSY_S", busy_s)
    async with Site(is_serial=True).running() as site:
        await site.check(5)

        assert site.web.connections <= 5 + most
        assert await site.answers_a_user()


@pytest.mark.parametrize(("busy_s", "is_kept"), [(60.0, False), (0.0, True)])
async def test_only_a_busy_prober_repeats_a_late_trial(monkeypatch, busy_s, is_kept):
    monkeypatch.setattr(trials, "BUSY_S", busy_s)
    async with Site(is_serial=True).running() as site:
        with monkeypatch.context() as patch:
            patch.setattr(trials, "TRIAL_S", 0.05)
            while not site.prober.trials._tried:  # A slower check gets no trial.
                await site.check()
        site.turn = nullcontext()
        await site.check(3)

        assert bool(site.prober.kept._places) == is_kept


@pytest.mark.parametrize("at_once", [1, 2])
async def test_trial_gives_way_to_other_checks(at_once):
    async with Site(is_serial=True).running() as site:
        targets = [servers.target(site.web.port)] * at_once
        for _ in range(2):
            results = await asyncio.gather(*map(site.prober.probe, targets))
            assert all(result.passed for result in results)


@pytest.mark.parametrize("checks", [1, MAX_USES])
async def test_proof_does_not_pass_to_the_next_server_at_a_port(checks):
    async with Site(is_serial=False).running() as site:
        await site.check(checks)
        site.turn = asyncio.Lock()
        (kept,) = site.prober.kept._places
        site.writers[0].close()
        await kept.read()
        await site.check()

        assert await site.answers_a_user()


async def test_trials_begin_again_when_the_workers_change():
    async with Site(is_serial=False).running() as site:
        await site.check()
        site.prober.keep_share(0.5)
        await site.check(3)

        assert site.web.connections == 2 + 2


@pytest.mark.parametrize("second", [OK.replace(b"200", b"503"), b"busy"])
async def test_refusal_of_the_second_connection_proves_nothing(second):
    async with (
        servers.answering(OK, second, OK) as web,
        servers.prober(has_trials=True) as prober,
    ):
        for _ in range(2):
            assert (await prober.probe(servers.target(web.port))).passed
            await end_of_trials(prober)

        assert web.connections == 3
