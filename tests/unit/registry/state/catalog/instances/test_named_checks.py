"""Named checks and maintenance: what readers see, and what the log refuses."""

import msgspec
import pytest

from registry.model import REPORTED_KIND, CheckFinding, CheckState, NamedCheck, Status
from registry.state.catalog.commands import (
    SCHEMA,
    CheckExpiry,
    ExpireChecks,
    Register,
    ReportCheck,
    SetMaintenance,
    SetStatus,
    needing,
)
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code
from registry.state.catalog.snapshots.snapshot import Header
from tests.support.catalog_driver import T0_MS, CatalogDriver
from tests.support.oracles import catalog_invariants

PASSING, WARNING, FAILING = CheckState
TTL = NamedCheck(REPORTED_KIND, id="ttl", ttl_seconds=10.0, remove_after_seconds=60.0)
DISK = NamedCheck(REPORTED_KIND, id="disk", initial_state=PASSING)
HTTP = NamedCheck("http", "/health", id="http", port=9000)


class Log(CatalogDriver):
    def apply(self, command):
        outcome = super().apply(msgspec.structs.replace(command, schema=7))
        catalog_invariants.check(self.machine.state)
        return outcome

    def named(self, *checks, service_id="a", host="web-1", **more):
        command = Register(
            "web",
            host,
            8500,
            checks=checks,
            service_id=service_id,
            at_ms=T0_MS,
            **{"ttl_seconds": 0.0, **more},
        )
        return self.apply(command).code

    def report(self, check_id, state, output="", *, service_id="a", name=""):
        finding = CheckFinding(check_id, state, output)
        command = ReportCheck(
            service_id=service_id, name=name, finding=finding, at_ms=T0_MS + self.index
        )
        return self.apply(command).code

    def probed(self, status, cause, *findings):
        command = SetStatus(
            service_id="a",
            generation=self.generation("a"),
            status=status,
            cause=cause,
            at_ms=T0_MS,
            by_check=True,
            findings=findings,
        )
        return self.apply(command).code

    def due(self):
        result = self.catalog.results.of("a")[0]
        item = CheckExpiry("a", result.check_id, result.position)
        return ExpireChecks(items=(item,), at_ms=T0_MS)

    def maintain(self, is_on, reason="", *, name=""):
        command = SetMaintenance(
            service_id="a", name=name, is_on=is_on, reason=reason, at_ms=T0_MS
        )
        return self.apply(command).code

    def shown(self):
        return self.instance("a").status, self.instance("a").cause


def test_an_instance_is_listed_while_all_its_reported_checks_pass_or_warn():
    log = Log()
    log.named(TTL, DISK)
    assert log.shown() == (Status.STARTING, "waiting: ttl: no report yet")
    log.report("ttl", PASSING)
    assert log.shown() == (Status.HEALTHY, "check_passed")
    log.report("disk", WARNING, "90 %\nfull")
    assert log.shown() == (Status.HEALTHY, "warning: disk: 90 % full")
    log.report("disk", FAILING, "full")
    log.report("ttl", PASSING)

    assert log.shown() == (Status.UNHEALTHY, "check_failed: disk: full")
    assert log.catalog.service("web").listed == ()


@pytest.mark.parametrize(
    ("schema", "status", "state"),
    [(11, Status.STARTING, "idle"), (SCHEMA, Status.UNHEALTHY, "down")],
)
def test_the_note_no_report_yet_is_a_failure_since_schema_12(schema, status, state):
    log = Log(schema=schema)
    log.named(TTL)
    log.report("ttl", FAILING, "no report yet")
    assert (log.shown()[0], log.catalog.state_of("web")) == (status, state)

    list(log.machine.restore(iter(log.snapshot())))
    assert log.shown()[0] is status
    log.named(TTL)

    assert log.shown()[0] is status
    assert log.catalog.results.of("a")[0].output == "no report yet"


def test_passing_again_shows_the_output_but_wakes_no_watcher():
    log = Log()
    log.named(TTL)
    log.report("ttl", PASSING, "one")
    index = log.catalog.service_index("web")
    log.report("ttl", PASSING, "two")

    assert log.catalog.service_index("web") == index
    assert log.instances()[0].results[0].output == "two"
    assert log.instances()[0].last_heartbeat_ms == T0_MS + 2


def test_probes_and_reports_do_not_undo_each_other():
    log = Log()
    log.named(TTL, HTTP, initial_status=Status.STARTING)
    log.report("ttl", FAILING, "busy")
    log.probed(Status.HEALTHY, "check_passed", CheckFinding("http", PASSING, "200"))
    assert log.shown() == (Status.UNHEALTHY, "check_failed: ttl: busy")
    log.probed(
        Status.UNHEALTHY, "check_failed: 503", CheckFinding("http", FAILING, "503")
    )
    log.report("ttl", PASSING)

    assert log.shown() == (Status.UNHEALTHY, "check_failed: 503")
    assert log.report("http", PASSING) is Code.UNKNOWN_CHECK


def test_a_report_is_refused_for_other_ids_checks_and_services():
    log = Log()
    log.named(TTL)
    before = log.snapshot()[1:]

    assert log.report("ttl", PASSING, service_id="b") is Code.UNKNOWN_SERVICE_ID
    assert log.report("ttl", PASSING, name="shop") is Code.UNKNOWN_SERVICE_ID
    assert log.report("other", PASSING) is Code.UNKNOWN_CHECK
    assert log.maintain(True, name="shop") is Code.UNKNOWN_SERVICE_ID
    assert log.snapshot()[1:] == before


def test_an_old_report_fails_and_later_ends_the_registration():
    log = Log()
    log.named(TTL)
    log.report("ttl", PASSING)
    lapse = log.due()
    log.apply(lapse)
    assert log.shown() == (Status.UNHEALTHY, "check_failed: ttl: no report for 10 s")
    assert log.apply(lapse).items == (Code.RENEWED_SINCE,)
    removal = log.due()
    log.report("ttl", FAILING, "still")
    log.apply(removal)

    assert (
        log.catalog.tombstones.get("a").cause == "deregistered: failing for 60 s: ttl"
    )
    assert log.renew("a") == (Code.UNKNOWN_SERVICE_ID,)
    assert list(log.catalog.results.owners("ttl")) == []


@pytest.mark.parametrize("state", [PASSING, FAILING])
@pytest.mark.parametrize("newer", ["report", "registration"])
def test_what_came_after_the_leaders_look_voids_its_expiry(state, newer):
    """I4, I5."""
    log = Log()
    log.named(TTL)
    log.report("ttl", state)
    late = log.due()
    log.report("ttl", PASSING) if newer == "report" else log.named(TTL)

    assert log.apply(late).items == (Code.RENEWED_SINCE,)


def test_registering_again_keeps_reports_and_maintenance():
    log = Log()
    log.named(TTL)
    log.report("ttl", WARNING, "slow")
    log.named(DISK, TTL, host="web-2")
    assert log.shown() == (Status.HEALTHY, "warning: ttl: slow")
    log.maintain(True, "deploy")
    log.named()

    assert log.shown() == (Status.DRAINING, "drained: maintenance: deploy")
    assert log.catalog.results.of("a") == ()


def test_maintenance_ends_with_its_registration():
    log = Log()
    log.named()
    assert (log.maintain(True), log.maintain(True)) == (Code.OK, Code.UNCHANGED)
    log.deregister("a")
    log.named()

    assert log.shown() == (Status.HEALTHY, "registered")
    assert log.maintain(False) is Code.UNCHANGED


def test_an_operator_ends_a_maintenance_but_a_service_ends_no_drain():
    log = Log()
    log.named()
    log.drain()
    drained_at = log.position
    log.maintain(True)
    log.maintain(False)
    assert log.shown() == (Status.DRAINING, "drained: upgrade")
    log.maintain(True)
    log.undrain(drained_at=drained_at)
    assert log.shown() == (Status.DRAINING, "drained: maintenance")

    assert log.undrain() is Code.OK
    assert log.shown()[0] is Status.HEALTHY


def test_the_newest_registration_at_an_address_speaks_for_it():
    log = Log()
    log.named(TTL)
    log.named(TTL, service_id="b")
    log.report("ttl", FAILING, "dead")
    log.report("ttl", PASSING, service_id="b")
    assert log.shown()[0] is Status.HEALTHY
    log.deregister("b")

    assert log.shown() == (Status.UNHEALTHY, "check_failed: ttl: dead")


def test_a_displaced_registration_leaves_nothing_behind():
    log = Log(Limits(registrations_per_instance=1))
    log.named(TTL)
    log.maintain(True)
    log.named(DISK, service_id="b")

    assert list(log.catalog.results.owners("ttl")) == []
    assert log.catalog.maintenance("a") is None


def test_a_registration_replaces_only_the_one_that_it_expects():
    log = Log()
    assert log.named(expected=0) is Code.OK
    first = log.generation("a")

    assert log.named(expected=0) is Code.STALE_GENERATION
    assert log.named(expected=first) is Code.OK
    assert log.named(expected=first) is Code.STALE_GENERATION


def test_room_for_outputs_counts_towards_the_size_of_the_catalog():
    log = Log(Limits(bytes=1_000))

    assert log.named(TTL, DISK) is Code.TOO_MANY_BYTES
    assert log.named(TTL) is Code.OK


@pytest.mark.parametrize(
    "more", [{"checks": (TTL,)}, {"annotations": (("a", "b"),)}, {"expected": 0}]
)
def test_the_new_fields_wait_for_schema_7(more):
    command = Register("web", "h", 1, service_id="a", at_ms=0, ttl_seconds=0, **more)

    assert needing(command) == 7


@pytest.mark.parametrize("what", ["checks", "annotations", "maintenance"])
def test_a_snapshot_needs_schema_7_only_while_it_holds_something_of_it(what):
    def schema():
        return msgspec.msgpack.decode(log.snapshot()[0], type=Header).schema

    log = Log(schema=7)
    log.named()
    assert schema() == 2
    if what == "maintenance":
        log.maintain(True)
    else:
        log.named(TTL) if what == "checks" else log.named(annotations=(("a", "b"),))
    assert schema() == 7
    log.deregister("a")

    assert schema() == (2 if what == "maintenance" else 7)
