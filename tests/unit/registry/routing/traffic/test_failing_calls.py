"""When failing calls are an outage, as three replicas see it."""

import random
from typing import NamedTuple

import pytest

from tests.support.seeds import policy_seed
from tests.unit.registry.routing.callers.world import World

pytestmark = pytest.mark.slow

# A page must come within 180 s. The scrape and the alert rule need 60 s of that, and
# the client's report needs 5 s.
DOWN_WITHIN_S = 115


class Caller(NamedTuple):
    per_minute: float
    failing: float = 1.0
    is_5xx: bool = True
    # If not empty, its bad calls are "hung", "given_up" or "timeouts".
    kind: str = ""
    # If not empty, the caller has no name of its own.
    token: str = ""


class Traffic(World):
    def __init__(self):
        super().__init__()
        self._random, self._second = random.Random(1), 0
        self.log = []

    async def calls(self, seconds, *callers):
        """Return the start of the outage as seen in each second, or 0 without one."""
        found = []
        for _ in range(seconds):
            self._second += 1
            for number, caller in enumerate(callers):
                self._call(number, caller)
            for place, replica in enumerate(self.replicas):
                if self._second % 10 == 3 * place:
                    await replica.traffic.report()
            for one in (self, *self.replicas):
                one.clock.advance(1)
            now_ms = self.clock.wall_ms()
            (agreed,) = {
                r.traffic.failing.since_ms("web", now_ms) for r in self.replicas
            }
            found.append(agreed)
        return found

    def _call(self, number, caller):
        rate, second = caller.per_minute / 60, self._second + 17 * number
        calls = int(second * rate) - int((second - 1) * rate)
        errors = sum(self._random.random() < caller.failing for _ in range(calls))
        kinds = {
            "": {"errors": errors, "server_errors": errors * caller.is_5xx},
            "hung": {"errors": 0, "given_up": errors, "hung": errors},
            "given_up": {"errors": 0, "given_up": errors},
            "timeouts": {"errors": errors, "timeouts": errors},
        }
        self.log += [(self._second, caller.kind)] * errors
        self.log += [(self._second, "ok")] * (calls > errors)
        name = "" if caller.token else f"caller-{number}"
        client = name, caller.token, f"10.0.0.{number}"
        self._random.choice(self.replicas).traffic.add(
            "web", client, calls=calls, **kinds[caller.kind]
        )


def working(callers):
    return [one._replace(failing=0.01) for one in callers]


OUTAGES = {
    "a busy caller": [Caller(6_000)],
    "a call every ten seconds": [Caller(6)],
    "nearly all calls": [Caller(60, 0.95)],
    "time-outs of two callers": [Caller(600, is_5xx=False), Caller(6, is_5xx=False)],
    "many quiet callers": [Caller(1, 0.97, is_5xx=False)] * 100,
    "many callers of one token": [Caller(60, token="shared")] * 30,
    "quiet callers of one token": [Caller(6, 0.97, token="shared")] * 3,
    "a busy and a rare caller": [Caller(600), Caller(0.2)],
    "a sole caller's calls hang": [Caller(20, kind="hung")],
    "a sole caller waits for its timeout": [Caller(20, kind="timeouts")],
    "nearly all calls hang": [Caller(600, 0.97, kind="hung")] * 2,
    "calls hang or fail": [Caller(60, kind="hung"), Caller(60)],
    "beside early hang-ups": [Caller(60, kind="hung"), Caller(600, kind="given_up")],
}
NO_OUTAGES = {
    "resets of a sole caller": [Caller(600, is_5xx=False)],
    "half of the calls": [Caller(600, 0.5)] * 3,
    "a busy broken caller": [Caller(6_000), Caller(1, 0)],
    "one of a token's callers": [Caller(6_000, token="t"), Caller(20, 0, token="t")],
    "its other caller": [Caller(1, 0, token="t"), Caller(600, token="t")],
    "the working caller is often silent": [Caller(600), Caller(0.4, 0)],
    "two broken callers": [Caller(600), Caller(600), Caller(6, 0)],
    "quiet broken callers": [Caller(6_000, 0), *[Caller(6)] * 20],
    "rare calls": [Caller(0.25)],
    "early hang-ups": [Caller(600, kind="given_up")] * 2,
    "an impatient caller": [Caller(600, kind="hung"), Caller(1, 0)],
    "hedged calls": [Caller(600, 0.5, kind="hung")] * 2,
}


@pytest.mark.parametrize("case", OUTAGES)
async def test_an_outage_begins_in_time_stays_and_ends_with_the_errors(case):
    world, callers = Traffic(), OUTAGES[case]
    await world.start()
    assert not any(await world.calls(94, *working(callers)))
    began_ms = world.clock.wall_ms()

    (since_ms,) = set((await world.calls(900, *callers))[DOWN_WITHIN_S:])

    assert began_ms <= since_ms <= began_ms + 30_000
    assert not any((await world.calls(120, *working(callers)))[45:])


@pytest.mark.parametrize("case", NO_OUTAGES)
async def test_other_failures_are_no_outage(case):
    world, callers = Traffic(), NO_OUTAGES[case]
    await world.start()
    await world.calls(94, *working(callers))

    assert not any(await world.calls(1_200, *callers))


@pytest.mark.parametrize("kind", ["hung", "timeouts"])
async def test_usual_long_polls_are_no_outage_even_if_few_calls_are_left(kind):
    world, polls = Traffic(), Caller(600, 0.97, kind=kind)
    await world.start()

    assert not any(
        await world.calls(1_000, polls._replace(per_minute=1_200, failing=0.5))
    )
    assert not any(await world.calls(200, polls))


async def test_new_long_polls_are_no_outage_while_the_successes_go_on():
    world = Traffic()
    await world.start()
    await world.calls(94, Caller(20, 0))

    assert not any(await world.calls(300, Caller(600, 0.97, kind="hung")))


@pytest.mark.parametrize(("seconds", "per_minute"), [(40, 6_000), (180, 3)])
async def test_a_short_burst_or_a_few_calls_are_no_outage(seconds, per_minute):
    world = Traffic()
    await world.start()

    assert not any(await world.calls(seconds, Caller(per_minute)))
    assert not any(await world.calls(200))


@pytest.mark.parametrize("callers", [1, 20])
async def test_a_burst_does_not_outweigh_the_few_calls_that_work_after_it(callers):
    world = Traffic()
    await world.start()
    await world.calls(40, *[Caller(600)] * callers)

    assert not any(await world.calls(200, Caller(6, 0)))


async def test_a_short_burst_is_no_outage_beside_a_broken_caller_either():
    world, usual = Traffic(), (Caller(600), Caller(600, 0))
    await world.start()
    await world.calls(120, *usual)

    assert not any(await world.calls(40, Caller(600), Caller(600)))
    assert not any(await world.calls(60, *usual))


async def test_a_caller_that_has_long_been_broken_hides_no_outage():
    world = Traffic()
    await world.start()
    await world.calls(600, Caller(600), Caller(20, 0))
    began_ms = world.clock.wall_ms()

    found = await world.calls(DOWN_WITHIN_S, Caller(600), Caller(20))

    assert found[-1] == pytest.approx(began_ms, abs=20_000)


async def test_an_outage_outlasts_a_pause_of_its_callers_but_not_their_end():
    world = Traffic()
    await world.start()
    await world.calls(90, Caller(60))

    assert all(await world.calls(150) + await world.calls(10, Caller(60)))
    assert not (await world.calls(200))[-1]
    await world.calls(10, Caller(60, 0))
    assert not world.a.traffic.failing.streaks


async def test_calls_without_an_instance_do_not_count_against_the_next_one():
    world = Traffic()
    await world.start()
    await world.end()
    await world.calls(120, Caller(60), Caller(60))
    await world.start()

    assert not any(await world.calls(60))


@pytest.mark.parametrize("number", range(6))
async def test_hanging_agrees_with_a_naive_model(number):
    """The model sees each call, and demands nothing while rounds are under way."""
    seed = policy_seed() + number
    world, chance, found = Traffic(), random.Random(seed), []
    await world.start()
    rates = chance.choices((12, 20, 120), k=chance.randint(1, 3))
    for _ in range(8):
        kind = chance.choice(("hung", "hung", "given_up"))
        shares = chance.choice(((1,), (1,), (0, 1), (0, 0.5, 0.95)))
        callers = [Caller(rate, chance.choice(shares), kind=kind) for rate in rates]
        found += await world.calls(chance.choice((20, 45, 150)), *callers)

    for now in range(10, len(found), 10):
        ok = [now - at for at, kind in world.log if at <= now and kind == "ok"]
        hung = [now - at for at, kind in world.log if at <= now and kind == "hung"]
        if len(hung) < 10 or any(25 <= age <= 45 for age in ok):
            assert not found[now - 1], (seed, now)
        has_no_pause = {age // 10 for age in hung} >= set(range(DOWN_WITHIN_S // 10))
        if has_no_pause and all(age > DOWN_WITHIN_S for age in ok):
            assert found[now - 1], (seed, now)
