"""Failures of the registry itself never count against a target."""

import asyncio

import pytest

from registry.health.guarded_prober import DEFECT, TIMED_OUT, GuardedProber
from registry.ports import ProbeResult, ProbeTarget
from tests.support.simulation.loop import SimLoop
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, PASSED, FakeProber, VirtualClock

TARGET = ProbeTarget("http", "h", 80, "/", timeout_s=5.0)


def _guarded(
    *, answer: ProbeResult = PASSED, delay_s: float = 0.0
) -> tuple[GuardedProber, FakeProber]:
    prober = FakeProber()
    prober.answers[80] = answer
    prober.delays_s[80] = delay_s
    return GuardedProber(prober, VirtualClock()), prober


def _stand_still(seconds: float) -> None:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimLoop)
    loop.advance(seconds)


@virtually
async def test_result_of_the_prober_is_returned() -> None:
    for answer in (PASSED, BROKEN):
        guarded, _ = _guarded(answer=answer, delay_s=4.9)
        assert await guarded.probe(TARGET) == answer


@virtually
async def test_endless_probe_is_stopped() -> None:
    guarded, _ = _guarded(delay_s=1e6)

    assert await guarded.probe(TARGET) == TIMED_OUT
    assert asyncio.get_running_loop().time() == pytest.approx(6.0, abs=0.01)


@pytest.mark.parametrize("stood_still_s", [5.2, 5.9, 60.0])
def test_failure_does_not_count_if_the_process_stood_still(
    stood_still_s: float,
) -> None:
    @virtually
    async def probe() -> None:
        guarded, _ = _guarded(answer=BROKEN, delay_s=2.0)
        probing = asyncio.create_task(guarded.probe(TARGET))
        await asyncio.sleep(0)
        _stand_still(stood_still_s)
        assert (await probing).is_inconclusive
        assert (await probing).stood_still

    probe()


@virtually
async def test_success_counts_even_if_the_process_stood_still() -> None:
    guarded, _ = _guarded(delay_s=2.0)
    probing = asyncio.create_task(guarded.probe(TARGET))
    await asyncio.sleep(0)
    _stand_still(5.5)

    assert await probing == PASSED


@pytest.mark.parametrize("defect", [ValueError("odd"), asyncio.CancelledError()])
def test_unexpected_exception_does_not_count_against_the_target(
    defect: BaseException,
) -> None:
    class Broken(FakeProber):
        async def probe(self, target: ProbeTarget) -> ProbeResult:
            raise defect

    @virtually
    async def probe() -> None:
        assert await GuardedProber(Broken(), VirtualClock()).probe(TARGET) == DEFECT

    probe()


@virtually
async def test_cancellation_ends_the_probe() -> None:
    guarded, _ = _guarded(delay_s=3.0)
    probing = asyncio.create_task(guarded.probe(TARGET))
    await asyncio.sleep(0)
    probing.cancel()

    with pytest.raises(asyncio.CancelledError):
        await probing
