"""Records of machines, and the instances that they take off the lists."""

import pytest

from bench.fakes.catalog import AgreedMachine
from registry.model import REPORTED_KIND, CheckFinding, CheckState, NamedCheck, Status
from registry.state.catalog.commands import ReportCheck, SetMaintenance
from tests.support.catalog_driver import CatalogDriver

DISK = NamedCheck(REPORTED_KIND, id="disk", initial_state=CheckState.PASSING)


@pytest.fixture
def log():
    log = CatalogDriver()
    log.register("by-host", host="10.0.0.7")
    log.register("by-name", host="172.17.0.2", machine=("Node-7",), is_separate=True)
    log.register("elsewhere", host="10.0.0.8")
    log.register("other-node", "db", "10.0.0.7", machine=("node-8",))
    return log


def record(log, services=("*",)):
    log.register(
        "machine/7", "", "10.0.0.7", 0, tags=services, checks=(DISK,),
        machine=("node-7", "10.0.0.7"), is_separate=True,
    )  # fmt: skip


def report(log, state):
    finding = CheckFinding("disk", state, "full")
    log.apply(ReportCheck(service_id="machine/7", finding=finding, at_ms=1))


def off(catalog):
    return {
        instance.registration.service_id: instance.cause
        for name in catalog.names()
        for instance in catalog.service(name).every()
        if instance.status is not Status.HEALTHY
    }


def test_a_failing_check_takes_present_and_later_instances_off(log):
    record(log)
    assert off(log.catalog) == {}
    report(log, CheckState.FAILING)
    log.register("later", host="10.0.0.7", port=1)

    cause = "check_failed: machine node-7: disk: full"
    assert off(log.catalog) == dict.fromkeys(("by-host", "by-name", "later"), cause)
    report(log, CheckState.WARNING)
    assert off(log.catalog) == {}


def test_a_maintenance_outranks_a_failure_and_ends_with_the_record(log):
    record(log)
    log.set_status("by-host", Status.UNHEALTHY, "503")
    log.apply(SetMaintenance(service_id="machine/7", is_on=True, reason="x", at_ms=1))
    cause = "drained: machine node-7: maintenance: x"
    assert off(log.catalog) == {"by-host": cause, "by-name": cause}

    log.deregister("machine/7")
    assert off(log.catalog) == {"by-host": "503"}
    assert log.catalog.tombstones.get("machine/7") is None


def test_a_record_reaches_only_the_services_of_its_writer(log):
    log.register("billing", "billing", "10.0.0.7", 1)
    record(log, ("bill*", "mail"))
    report(log, CheckState.FAILING)

    assert list(off(log.catalog)) == ["billing"]


def test_a_record_is_no_service(log):
    record(log)

    assert log.catalog.names() == ("db", "web")
    assert (log.catalog.instances.count, log.catalog.registrations) == (4, 4)
    assert log.catalog.instance("machine/7") is None
    assert log.catalog.history.names() == ("web", "db")


def test_a_snapshot_keeps_records_and_their_effect(log):
    record(log)
    report(log, CheckState.FAILING)
    restored = AgreedMachine()
    list(restored.restore(iter(log.machine.snapshot())))

    assert off(restored.catalog) == off(log.catalog) != {}
    assert restored.catalog.machines.find() == log.catalog.machines.find()


def test_describing_a_machine_does_not_touch_others_at_its_address(log):
    index = log.catalog.service_index("web")
    described = {"machine": ("node-9", "10.0.0.7"), "is_separate": True}
    log.register("machine/9", "", "10.0.0.7", 0, tags=("*",), **described)

    assert log.catalog.service_index("web") == index
    assert log.catalog.machines.over(log.catalog.registration("by-host")) == []
