"""Tests run today's rules of the catalog, unless they name an older schema."""

from pathlib import Path

from bench.fakes.catalog import AgreedMachine
from bench.fakes.consensus import LEADING
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.machine import CatalogMachine
from tests.programs.simulation.list_machine import ListMachine
from tests.programs.simulation.seeds import WORKLOADS
from tests.support.api.harness import running
from tests.support.api.use_cases import UseCases
from tests.support.catalog_driver import CatalogDriver
from tests.support.dns_bed import DnsBed
from tests.support.oracles.pair import Pair
from tests.unit.registry.health import world as health
from tests.unit.registry.health.leases import world as leases
from tests.unit.registry.routing.breakers import outlier_world
from tests.unit.registry.routing.callers import world as callers
from tests.unit.registry.routing.outcomes import outcomes_world

TESTS = Path(__file__).parents[2]
WORLDS = (health, leases, outlier_world, outcomes_world, callers)


async def test_every_fake_begins_with_todays_schema():
    for make in (CatalogDriver, UseCases, DnsBed, Pair, *(m.World for m in WORLDS)):
        assert make().machine.state.rules.schema == SCHEMA, make
    assert LEADING.written_schema == SCHEMA


async def test_the_api_harness_begins_with_todays_schema():
    async with running() as api:
        cluster = (await api.get("/cluster")).json

    assert cluster["schema"] == cluster["written_schema"] == SCHEMA
    assert api.cases.machine.state.rules.schema == SCHEMA


def test_every_simulated_catalog_has_todays_schema():
    for name, make in WORKLOADS.items():
        stage = make()
        assert stage.machine is ListMachine or stage.schema == SCHEMA, name


def test_a_restore_keeps_the_schema():
    machine = AgreedMachine()
    list(machine.restore(iter(machine.snapshot())))

    assert machine.state.rules.schema == SCHEMA


def test_no_test_gets_the_oldest_rules_from_a_bare_machine():
    # The tests in formats/ replay old logs, and the simulation has a real ledger.
    bare = [
        str(path.relative_to(TESTS))
        for folder in ("unit", "integration", "scenarios", "support")
        for path in (TESTS / folder).rglob("*.py")
        if f"{CatalogMachine.__name__}(" in path.read_text()
    ]

    assert not bare, "use AgreedMachine"
