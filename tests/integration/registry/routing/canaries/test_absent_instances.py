"""A canary whose calls pass, because its bad instances get none."""

import pytest

from registry.model import BreakerState
from registry.state.catalog.commands import (
    NoteVersions,
    ServiceCounts,
    SetBreaker,
    VersionCounts,
)
from tests.support.api.outages import bed

BREAKERS = {
    "o": [BreakerState.OPEN],
    "h": [BreakerState.OPEN, BreakerState.HALF_OPEN],
    "f": [BreakerState.FORCED_OPEN],
}
STATUSES = {"u": "unhealthy", "d": "draining"}
POLICY = {"breaker": {"max_ejection_pct": 100, "min_healthy": 0}}
SHARES = [{"subset": {"version": v}, "pct": pct} for v, pct in (("v1", 90), ("v2", 10))]
SPLITS = {
    "canary": {"version": "v2", "pct": 10},
    "policy": POLICY | {"routes": [{"split": SHARES}]},
}


async def start(at, version, host, condition):
    service_id = await at.start("shop", host, version=version)
    if condition in STATUSES:
        body = {"status": STATUSES[condition]}
        assert (await at.send("POST", f"/heartbeat/{service_id}", body)).status == 200


async def set_breaker(at, host, condition):
    for state in BREAKERS.get(condition, ()):
        one = at.api.context.catalog.shown(key := ("shop", host, 80))
        change = SetBreaker(
            key=key, state=state, cause="failed", at_ms=0, epoch=one.epoch,
            generation=one.registration.generation,
        )  # fmt: skip
        await at.api.cases.propose(change)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "is_good"),
    [
        ("....", ".o", False),
        ("....", ".h", False),
        ("....", "..uu", False),
        ("o", "o", False),
        ("....", ".u", True),
        ("....", ".ddf", True),
        ("..ou", ".o", True),
        ("oo", "..", True),
        ("....", "..........o", True),
    ],
)
@pytest.mark.parametrize("way", SPLITS)
async def test_a_canary_is_not_good_with_more_absent_instances(old, new, is_good, way):
    async with bed() as at:
        await at.send("PUT", "/services/shop/policy", POLICY)
        for major, conditions in enumerate((old, new), 1):
            for number, condition in enumerate(conditions, 1):
                await start(at, f"v{major}", f"10.0.{major}.{number}", condition)
        # Recent crashes would hold the verdict back by themselves.
        clock = at.api.context.clock
        later_ms = clock.wall_ms() + 2 * 3_600_000
        clock.wall_ms = lambda: later_ms
        await at.send("PUT", f"/services/shop/{way}", SPLITS[way])
        step_ms = later_ms
        counts = VersionCounts("v1", 500), VersionCounts("v2", 500)
        item = ServiceCounts("shop", 2_000, step_ms, counts)
        await at.api.cases.propose(
            NoteVersions(versions=(item,), instances=(), at_ms=step_ms)
        )
        # Calls are compared only while the old version has a listed instance.
        for major, conditions in enumerate((old, new), 1):
            for number, condition in enumerate(conditions, 1):
                await set_breaker(at, f"10.0.{major}.{number}", condition)

        _, own = (await at.get("/services/shop/traffic"))["versions"]

    assert own["verdict"] == ("good" if is_good else "unstable")
    assert own["unhealthy"] == new.count("u")
    assert ("cut off or unhealthy" in own["reason"]) is not is_good
    assert own["cut_off"] == new.count("o") + new.count("h")
    assert own["on_trial"] == new.count("h")
