"""One command that takes thousands of instances off the lists needs little work."""

import sys

import pytest

from registry.model import NO_SERVICE, NamedCheck
from registry.routing.canaries.plans import Planner
from registry.state.catalog.commands import SetMaintenance, SetPolicy
from registry.state.catalog.instances.machines import record_id
from registry.state.catalog.outages import following
from tests.support.catalog_driver import T0_MS, CatalogDriver, OnEvents
from tests.support.oracles import catalog_invariants

COUNT = 200
HOST = "10.0.0.1"
RECORD = record_id(HOST, ["*"])


def _catalog(**fields):
    driver = CatalogDriver()
    driver.register("old", version="1")
    for n in range(COUNT):
        driver.register(f"new-{n}", host=HOST, port=n + 1, version="2", **fields)
    driver.register(
        RECORD, NO_SERVICE, HOST, 0, is_separate=True, machine=(HOST,), tags=("*",)
    )
    return driver


def _unlisting(driver):
    catalog = driver.catalog
    view, policy = catalog.service("web"), catalog.policies.in_force("web")
    planner = Planner("web", view, policy, None, "round_robin")
    policy, release = planner.roll_back("2", 1, unlist=True)
    yield SetPolicy(name="web", policy=policy, release=release, at_ms=T0_MS + 1)
    yield SetPolicy(name="web", policy=None, at_ms=T0_MS + 2)


def _maintenance(_):
    yield SetMaintenance(service_id=RECORD, is_on=True, at_ms=T0_MS + 1)
    yield SetMaintenance(service_id=RECORD, is_on=False, at_ms=T0_MS + 2)


def _calls(driver, command):
    calls, former = [], sys.getprofile()
    sys.setprofile(lambda _, event, __: calls.append(event == "call"))
    try:
        driver.apply(command)
    finally:
        sys.setprofile(former)
    return sum(calls)


@pytest.mark.parametrize("commands", [_unlisting, _maintenance])
def test_each_instance_costs_few_calls(commands):
    driver = _catalog()
    for command, listed in zip(commands(driver), (1, COUNT + 1), strict=True):
        assert _calls(driver, command) < 18 * COUNT
        assert len(driver.catalog.service("web").listed) == listed


@pytest.mark.slow
@pytest.mark.parametrize("commands", [_unlisting, _maintenance])
def test_short_way_changes_no_result(commands, monkeypatch):
    def results():
        driver = _catalog(is_separate=True, checks=(NamedCheck(id="c", path="/"),))
        driver.register("twin", host=HOST, port=100, version="2")
        driver.renew("new-7", at_ms=T0_MS + 1)
        driver.machine.listen(OnEvents((seen := []).append))
        for command in commands(driver):
            driver.apply(command)
            catalog_invariants.check(driver.machine.state)
            seen += [driver.catalog.service("web"), *driver.machine.snapshot()]
        return seen

    short = results()
    monkeypatch.setattr(following, "is_settled", lambda *_: False)

    assert short == results()
