"""A lead ends when its instance is no longer listed, and by nothing else."""

import asyncio

import pytest

from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.sessions.lock_expiry import LockExpiry
from registry.model import (
    REPORTED_KIND,
    BreakerState,
    CheckFinding,
    CheckState,
    Copy,
    LockEnd,
    NamedCheck,
    Status,
)
from registry.state.catalog.commands import (
    ReportCheck,
    ReportSync,
    Respell,
    SetMaintenance,
    SyncReport,
)
from registry.state.catalog.limits import LIMITS
from registry.state.catalog.policies.policy import Policy
from registry.state.keys.records import Terms, Tie
from registry.state.locks.commands import TakeLock
from tests.support.catalog_driver import CHECK, CatalogDriver
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import Observer, VirtualClock

HOST = "10.0.0.1"
OWN, OTHER = ("db", HOST, 1), ("db", "10.0.0.2", 1)
TTL = (NamedCheck(REPORTED_KIND, id="ttl", initial_state=CheckState.PASSING),)


def fail_check(d, service_id):
    finding = CheckFinding("ttl", CheckState.FAILING)
    d.apply(ReportCheck(service_id=service_id, finding=finding, at_ms=0))


def maintain(d, service_id):
    d.apply(SetMaintenance(service_id=service_id, is_on=True, at_ms=0))


def add_machine(d, services="*"):
    record = {"is_separate": True, "machine": (HOST,), "tags": (services,)}
    d.register("machine", "", HOST, 0, checks=TTL, **record)


def add_neighbours(d, count):
    for number in range(count):
        d.register(f"later-{number}", *OWN)


def eject(d, *keys):
    for key in keys:
        d.set_breaker(key, BreakerState.OPEN)


def respell(d):
    d.apply(Respell(keys=(("db", "FD00::A", 1),), at_ms=0))


def move_to_old_spelling(d):
    schema = d.machine.agreed_schema
    d.machine.agreed(5)
    d.register("a", "db", "FD00::A", 1)
    d.register("twin", "db", "fd00::a", 1)
    d.machine.agreed(schema)


def become_copy(d):
    report = SyncReport(kind="files", holder="host", ttl_seconds=60.0)
    d.deregister("a")
    d.apply(ReportSync(name="files", report=report, expected=0, at_ms=0))
    copy = Copy("files", "file db.yaml", "digest", "")
    d.register("a", *OWN, is_separate=True, copy=copy, fence=(d.position, 1))


# The steps after the election of `a`. Only the last one may end its lead.
ENDS = {
    "probe": [
        lambda d: d.register("a", *OWN, check=CHECK),
        lambda d: d.checked("a", Status.UNHEALTHY, "check_failed"),
    ],
    "named check": [
        lambda d: d.register("a", *OWN, checks=TTL),
        lambda d: fail_check(d, "a"),
    ],
    "own report": [lambda d: d.set_status("a", Status.UNHEALTHY, by_service=True)],
    "expiry": [lambda d: d.expire("a")],
    "expiry with a check": [
        lambda d: d.register("a", *OWN, check=CHECK),
        lambda d: d.expire("a"),
    ],
    "expiry beside another registration": [
        lambda d: add_neighbours(d, 1),
        lambda d: d.expire("a"),
    ],
    "deregistration": [lambda d: d.deregister("a")],
    "id in another service": [
        lambda d: (d.deregister("a"), d.register("a", "other", HOST, 1))
    ],
    "drain": [lambda d: d.drain(OTHER), lambda d: d.drain(OWN)],
    "move": [lambda d: d.register("a", "db", HOST, 2)],
    "drain of an address with separate instances": [
        lambda d: d.register("a", *OWN, is_separate=True),
        lambda d: d.register("c", *OWN, is_separate=True),
        lambda d: maintain(d, "c"),
        lambda d: d.drain(OWN),
    ],
    "drain after a merge": [
        move_to_old_spelling,
        respell,
        lambda d: d.drain(("db", "fd00::a", 1)),
    ],
    "move to a drained address": [
        lambda d: d.drain(OTHER),
        lambda d: d.register("a", *OTHER),
    ],
    "maintenance": [lambda d: maintain(d, "b"), lambda d: maintain(d, "a")],
    "failure of its machine": [add_machine, lambda d: fail_check(d, "machine")],
    "maintenance of its machine": [
        lambda d: (add_machine(d, "other"), maintain(d, "machine")),
        add_machine,
    ],
    "open breaker": [
        lambda d: d.set_policy("db", Policy()),
        lambda d: d.set_breaker(OWN, BreakerState.MONITOR),
        lambda d: eject(d, OWN),
    ],
    "forced breaker in panic": [
        lambda d: (eject(d, OWN), d.drain(OTHER)),
        lambda d: d.set_breaker(OWN, BreakerState.FORCED_OPEN),
    ],
    "end of a panic": [
        lambda d: (eject(d, OWN), d.drain(OTHER)),
        lambda d: d.undrain(OTHER),
    ],
    "end of a panic of a separate instance": [
        lambda d: d.register("a", *OWN, is_separate=True),
        lambda d: (eject(d, OWN), d.drain(OTHER)),
        lambda d: d.register("c", "db", HOST, 3),
    ],
    "copy that gives way to a registration": [
        become_copy,
        lambda d: d.register("itself", *OWN),
    ],
    "displacement": [
        lambda d: add_neighbours(d, LIMITS.registrations_per_instance - 1),
        lambda d: d.register("too many", *OWN),
    ],
    "exclusive address": [
        lambda d: d.register("guest", "other", HOST, 1),
        lambda d: d.register("owner", "third", HOST, 1, exclusive=True),
    ],
}


@pytest.mark.parametrize("way", ENDS)
@virtually
async def test_lead_ends_when_its_instance_leaves_the_list(way):
    d, clock, observer = CatalogDriver(), VirtualClock(), Observer()
    consensus = FakeConsensus(d.machine, clock)
    context = replica_context(d.machine, consensus, clock, observer)
    times = ApplyTimes()
    times.restart(10**6, 0.0)
    # Lease time stands still, so no TTL ends.
    duty = asyncio.create_task(LockExpiry(context, times, lambda: 0.0).run())
    d.register("a", *OWN)
    d.register("b", *OTHER)
    terms = Terms(15.0, ties=(Tie("a", listed_in="db"),), owner="me")
    d.apply(TakeLock(session_id="leader:db", terms=terms, at_ms=0))

    for step in ENDS[way]:
        await asyncio.sleep(1.0)
        assert d.catalog.instance("a").is_elected
        step(d)
        while consensus.index < d.index:
            consensus.skip()
    await asyncio.sleep(1.0)
    duty.cancel()
    await asyncio.wait([duty])

    assert d.catalog.elections.get("db").end is LockEnd.NOT_LISTED
    assert not any(one.is_elected for one in d.catalog.service("db").every())
    assert not observer.task_failures
