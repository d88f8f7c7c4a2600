"""When a service is down, and what ends that."""

import pytest

from registry.model import BreakerState, Status
from registry.state.catalog.commands import SCHEMA, Deregister, Dismiss, NoteCallers
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code
from registry.state.catalog.rules import SchemaOf
from tests.support.catalog_driver import KEY, T0_MS, CatalogDriver
from tests.support.oracles import catalog_invariants


def miss(driver, index=None):
    missed = (("web", index or driver.index),)
    driver.apply(
        NoteCallers(replica="a", expected=0, steady_ms=0, missed=missed, at_ms=1)
    )


def dismissal(driver):
    outage = driver.catalog.outages.get("web")
    return Dismiss(name="web", expected=outage.position if outage else 0, at_ms=1)


def restore_as_a_new_cluster(driver):
    list(driver.machine.restore(iter(driver.snapshot())))
    driver.index += 1_000
    driver.machine.begin_cluster_at(driver.index)


STEPS = {
    "up": lambda d: d.register("one"),
    "starting": lambda d: d.register("one", initial_status=Status.STARTING),
    "second": lambda d: d.register("two", port=2),
    "second-leaves": lambda d: d.deregister("two"),
    "leave": lambda d: d.deregister("one"),
    "expire": lambda d: d.expire("one", at_ms=T0_MS + 9),
    "crash": lambda d: d.apply(Deregister(service_id="one", crashed="code 3", at_ms=9)),
    "fail": lambda d: d.checked("one", Status.UNHEALTHY, "check_failed: 503"),
    "replace": lambda d: d.register("other", name="db", exclusive=True),
    "heartbeat": lambda d: d.renew("one"),
    "drain": CatalogDriver.drain,
    "undrain": CatalogDriver.undrain,
    "force-open": lambda d: d.set_breaker(KEY, BreakerState.FORCED_OPEN),
    "close": lambda d: d.set_breaker(KEY, BreakerState.CLOSED),
    "miss": miss,
    "early-look-up": lambda d: miss(d, d.index - 1),
    "dismiss": lambda d: d.apply(dismissal(d)),
    "day": lambda d: d.forget(before=d.position + 1),
    "restore": restore_as_a_new_cluster,
    "old": lambda d: d.machine.agreed(SchemaOf.outages - 1),
    "finalize": lambda d: d.machine.agreed(SCHEMA),
}
# The state after these steps, or the reason if the service is down.
STORIES = {
    "up leave": "idle",
    "up leave miss": "missed",
    "up leave early-look-up": "idle",
    "up miss": "up",
    "miss": "unknown",
    "up expire": "ended",
    "up crash miss": "ended",
    "up replace": "ended",
    "up second crash": "up",
    "up second crash second-leaves": "idle",
    "up expire heartbeat": "up",
    "up crash starting leave": "ended",
    "up crash up leave": "idle",
    "starting": "idle",
    "starting miss crash": "ended",
    "up fail": "failing",
    "up second fail second-leaves": "failing",
    "up fail leave": "idle",
    "up fail miss leave": "missed",
    "up fail expire": "ended",
    "up drain": "idle",
    "up drain miss": "missed",
    "up drain miss undrain": "up",
    "up force-open miss": "missed",
    "up force-open miss close": "up",
    "up crash day": "idle",
    "up crash day miss": "missed",
    "up crash dismiss day miss starting crash": "dismissed",
    "up crash dismiss up crash": "ended",
    "dismiss miss": "dismissed",
    "dismiss starting crash": "ended",
    "up dismiss": "up",
    "up crash restore": "ended",
    "up leave restore miss": "missed",
    "up crash dismiss restore miss": "dismissed",
    "old up crash finalize": "idle",
    "old up drain finalize early-look-up": "idle",
    "old up drain finalize miss": "missed",
}


def after(story, driver=None):
    driver = driver or CatalogDriver()
    for step in story.split():
        STEPS[step](driver)
        catalog_invariants.check(driver.machine.state)
    return driver


@pytest.mark.parametrize("story", STORIES)
def test_the_state_of_a_service_follows_its_story(story):
    catalog = after(story).catalog

    down = catalog.outages.down.get("web")
    assert (down.reason if down else catalog.state_of("web")) == STORIES[story]


@pytest.mark.parametrize(
    ("end", "cause"), [("expire", "check_failed: 503"), ("crash", "crashed: code 3")]
)
def test_an_outage_keeps_its_beginning_and_the_cause_that_says_most(end, cause):
    outage = after(f"up fail {end} miss").catalog.outages.down["web"]

    assert (outage.since_ms, outage.cause) == (T0_MS, cause)


def test_a_late_dismissal_does_not_hide_the_next_outage():
    driver = after("up crash")
    late = dismissal(driver)

    assert after("up crash", driver).apply(late).code is Code.STALE_GENERATION
    assert driver.catalog.state_of("web") == "down"


@pytest.mark.parametrize(
    ("end", "down"), [("deregister", ["web"]), ("expire", ["b", "c"])]
)
def test_only_newer_outages_push_an_outage_out(end, down):
    driver = after("up crash", CatalogDriver(Limits(outages=2)))

    for name in "abc":
        driver.register(name, name)
        getattr(driver, end)(name)

    assert list(driver.catalog.outages.down) == down
