"""What two catalogs do not have in common."""

from registry.model import BreakerState, ServiceId, ServiceName
from registry.state.catalog.commands import Expect, SetMaintenance
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.snapshots.comparison import differences
from tests.support.catalog_driver import CatalogDriver

WEB = (ServiceName("web"), "web-1", 8500)


def filled() -> CatalogDriver:
    log = CatalogDriver()
    log.register("a", name="web", host="web-1")
    log.set_policy("web", Policy())
    return log


def test_what_changes_by_itself_is_no_difference() -> None:
    first, second = filled(), filled()
    second.renew("a")
    second.register("b", name="web", host="web-1")

    assert list(differences(first.machine.catalog, second.machine.catalog)) == []


def test_what_people_and_services_have_set_is_compared() -> None:
    first, second = filled(), filled()
    first.register("b", name="web", host="web-2")
    first.drain(WEB)
    second.apply(SetMaintenance(service_id=ServiceId("a"), is_on=True, at_ms=0))
    second.set_breaker(WEB, BreakerState.FORCED_OPEN)
    second.set_policy("web", Policy(failover=(ServiceName("api"),)))
    second.set_policy("api", Policy())
    found = list(differences(first.machine.catalog, second.machine.catalog))

    assert [
        (one.what, one.service, one.address, bool(one.first), bool(one.second))
        for one in found
    ] == [
        ("instance", "web", "web-2:8500", True, False),
        ("drain", "web", "web-1:8500", True, False),
        ("maintenance", "web", "web-1:8500", False, True),
        ("forced breaker", "web", "web-1:8500", False, True),
        ("policy", "api", "", False, True),
        ("policy", "web", "", True, True),
    ]


def test_the_expectations_of_operators_are_compared() -> None:
    first, second = filled(), filled()
    for log, name, count in ((first, "job", 0), (first, "web", 2), (second, "web", 3)):
        log.apply(Expect(name=ServiceName(name), instances=count, at_ms=0))

    assert list(differences(first.catalog, second.catalog)) == [
        ("expectation", "job", "", 0, None),
        ("expectation", "web", "", 2, 3),
    ]
