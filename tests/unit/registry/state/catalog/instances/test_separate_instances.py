"""Schema 9: a separate registration is an instance of its own."""

import pytest

from bench.fakes.catalog import AgreedMachine
from registry.model import BreakerState, CheckFinding, CheckState, NamedCheck, Status
from registry.state.catalog.commands import (
    SCHEMA,
    Separate,
    Separation,
    SetMaintenance,
    SetStatus,
    Undrain,
)
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import KEY, T0_MS, CatalogDriver

PROBE = NamedCheck(id="probe")
MARK = (("consul.origin", "10.0.0.9"),)


@pytest.fixture
def log():
    return CatalogDriver()


def ids(instances):
    return [instance.registration.service_id for instance in instances]


def status(log, service_id):
    return log.catalog.instance(service_id).status


def fail(log, service_id, state=CheckState.FAILING):
    is_failing = state is CheckState.FAILING
    log.apply(
        SetStatus(
            schema=7,
            service_id=service_id,
            generation=log.generation(service_id),
            status=Status.UNHEALTHY if is_failing else Status.HEALTHY,
            cause="check_failed: 503" if is_failing else "check_passed",
            at_ms=T0_MS,
            by_check=True,
            findings=(CheckFinding("probe", state, "503"),),
        )
    )


def test_the_newest_healthy_instance_speaks_and_the_address_goes_with_the_last(log):
    log.register("shared")
    for service_id in "ab":
        log.register(service_id, is_separate=True)
    view = log.catalog.service("web")
    assert (ids(view.listed), ids(view.every())) == (["b"], ["shared", "a", "b"])

    log.set_status("b", Status.UNHEALTHY)
    assert ids(log.catalog.service("web").listed) == ["a"]
    log.deregister("a")
    assert ids(log.catalog.service("web").listed) == ["shared"]
    log.set_status("shared", Status.UNHEALTHY)
    assert ids(log.catalog.service("web").instances) == ["b"]
    assert log.catalog.counts("web") == (1, 0)
    log.deregister("b")
    log.deregister("shared")
    assert log.catalog.service("web") is None


def test_a_filter_finds_an_instance_that_does_not_speak(log):
    log.register("master", tags=("master",), is_separate=True)
    log.register("replica", tags=("replica",), is_separate=True)
    view = log.catalog.service("web")

    assert ids(view.listed_of(lambda i: "master" in i.registration.tags)) == ["master"]
    assert ids(view.listed_of(lambda i: True)) == ["replica"]


def test_an_address_holds_any_number(log):
    for number in range(200):
        log.register(f"target-{number}", port=0, is_separate=True)

    assert len(list(log.catalog.service("web").every())) == 200


def test_drains_and_breakers_belong_to_the_address(log):
    for service_id in "ab":
        log.register(service_id, is_separate=True)
    log.register("other", host="web-2")
    assert log.set_breaker(KEY, BreakerState.OPEN) is Code.OK
    assert all(log.catalog.instance(each).is_ejected for each in "ab")
    log.deregister("b")
    assert ids(log.catalog.service("web").listed) == ["other"]

    log.drain()
    log.register("c", is_separate=True)
    assert [status(log, each) for each in "ac"] == [Status.DRAINING] * 2


def test_each_instance_shows_its_own_heartbeat(log):
    for service_id in "ab":
        log.register(service_id, is_separate=True)
    log.renew("a", at_ms=T0_MS + 5)

    every = log.catalog.service("web").every()
    assert [each.last_heartbeat_ms - T0_MS for each in every] == [5, 0]


def test_registering_again_keeps_what_probes_found_and_a_new_check_must_pass(log):
    def status_with(*checks):
        starting = Status.STARTING
        log.register("a", checks=checks, initial_status=starting, is_separate=True)
        return status(log, "a")

    assert status_with(PROBE) is Status.STARTING
    fail(log, "a")
    assert status_with(PROBE) is Status.UNHEALTHY
    assert log.catalog.instance("a").cause == "check_failed: 503"
    fail(log, "a", CheckState.PASSING)
    assert status_with(PROBE) is Status.HEALTHY
    assert status_with(PROBE, NamedCheck(id="new")) is Status.STARTING
    passing = NamedCheck(id="other", initial_state=CheckState.PASSING)
    assert status_with(PROBE, passing) is Status.HEALTHY


def test_the_new_fields_are_ignored_until_the_schema_is_agreed():
    log = CatalogDriver(schema=8)
    for service_id in "ab":
        log.register(service_id, is_separate=True, origin="10.0.0.9", machine=("m",))

    assert log.catalog.instances.slot(KEY).ids == ("a", "b")
    stored = log.catalog.registration("a")
    assert (stored.is_separate, stored.origin, stored.machine) == (False, "", ())


def test_after_the_split_only_the_newest_keeps_its_status_and_results():
    log = CatalogDriver(schema=8)
    log.register("ours")
    log.register("plain", annotations=MARK)
    for service_id in ("never-probed", "newest"):
        log.register(service_id, checks=(PROBE,), annotations=MARK)
    fail(log, "newest")
    log.machine.agreed(SCHEMA)
    split = ("plain", "never-probed", "newest")
    items = tuple(Separation(each, log.generation(each)) for each in split)

    assert log.apply(Separate(items=items, at_ms=T0_MS)).items == (Code.OK,) * 3
    assert [status(log, each).value for each in split] == [
        "healthy", "starting", "unhealthy",
    ]  # fmt: skip
    assert log.catalog.results.of("never-probed")[0].output == "not probed yet"
    assert log.catalog.instances.slot(KEY).ids == ("ours",)
    lines = [t for t in log.catalog.history.of("web") if t.position == log.position]
    assert [(t.service_id, t.before, t.after) for t in lines] == [
        ("plain", "unhealthy", "healthy"),
        ("never-probed", "unhealthy", "starting"),
    ]


def test_a_snapshot_keeps_instances_and_their_order(log):
    log.register("a", is_separate=True)
    log.register("elsewhere", host="web-2")
    log.register("b", is_separate=True)
    log.register("shared")
    log.deregister("a")
    restored = AgreedMachine()
    list(restored.restore(iter(log.machine.snapshot())))

    assert restored.catalog.service("web") == log.catalog.service("web")
    assert list(restored.snapshot()) == list(log.machine.snapshot())


def test_undraining_one_id_leaves_the_maintenance_of_the_others(log):
    for each in "ab":
        log.register(each, is_separate=True)
        log.apply(SetMaintenance(service_id=each, is_on=True, at_ms=T0_MS))
    log.apply(Undrain(keys=(KEY,), cause="undrained", at_ms=T0_MS, service_id="a"))

    assert [status(log, each) for each in "ab"] == [Status.HEALTHY, Status.DRAINING]


def test_the_split_does_not_keep_the_verdict_of_a_registration_that_has_left():
    log = CatalogDriver(schema=8)
    for service_id in ("stays", "left"):
        log.register(service_id, checks=(PROBE,), annotations=MARK)
    fail(log, "left")
    log.deregister("left")
    log.machine.agreed(SCHEMA)
    log.apply(Separate(items=(Separation("stays", log.generation("stays")),), at_ms=0))

    assert status(log, "stays") is Status.STARTING


@pytest.mark.parametrize(
    ("now", "late", "bodies"),
    [
        (CheckState.FAILING, Status.HEALTHY, ()),
        (CheckState.PASSING, Status.UNHEALTHY, ()),
        (CheckState.FAILING, Status.UNHEALTHY, (("other", "pool exhausted"),)),
    ],
)
def test_a_late_verdict_does_not_overrule_newer_results(log, now, late, bodies):
    log.register("a", is_separate=True, checks=(PROBE, NamedCheck(id="other")))
    fail(log, "a", now)
    before = log.catalog.instance("a")
    verdict = SetStatus(
        service_id="a",
        generation=log.generation("a"),
        status=late,
        cause="check_passed" if late is Status.HEALTHY else "check_failed: 503",
        at_ms=T0_MS,
        by_check=True,
        bodies=bodies,
    )

    assert log.apply(verdict).code is Code.STALE_GENERATION
    assert (log.catalog.instance("a"), log.catalog.results.bodies_of("a")) == (
        before,
        (),
    )


@pytest.mark.parametrize("schema", [8, SCHEMA])
def test_since_schema_9_an_instance_is_healthy_since_its_return(schema):
    log = CatalogDriver(schema=schema)
    log.register("a")
    first_ms = log.catalog.instance("a").since_ms
    log.apply(SetMaintenance(service_id="a", is_on=True, at_ms=first_ms + 1))
    log.apply(SetMaintenance(service_id="a", is_on=False, at_ms=first_ms + 2))

    assert log.catalog.instance("a").since_ms == first_ms + (0 if schema == 8 else 2)
