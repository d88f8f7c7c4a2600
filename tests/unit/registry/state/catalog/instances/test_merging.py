"""Since schema 6 all spellings of an address are one instance of a service."""

import msgspec
import pytest
from hypothesis import given, settings

from bench.fakes.catalog import AgreedMachine
from registry.model import BreakerState, ServiceName, Status
from registry.state.catalog.commands import (
    SCHEMA,
    AnyCommand,
    Drain,
    Key,
    Register,
    Respell,
    SetBreaker,
    Undrain,
)
from registry.state.catalog.instances.merging import canonical
from registry.state.catalog.limits import Limits
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from registry.state.catalog.records import is_forced_open
from registry.state.catalog.rules import SchemaOf
from registry.support.names.addresses import canonical_host
from tests.support.catalog_driver import CHECK, T0_MS, CatalogDriver
from tests.support.examples import examples
from tests.support.oracles import catalog_invariants
from tests.support.oracles.pair import Pair, Step
from tests.unit.registry.state.catalog.histories import LIMITS, histories

# The last schema that compares addresses as texts.
BY_TEXT = SchemaOf.addresses_by_value - 1
WEB = ServiceName("web")
ONE: Key = (WEB, "fd00::a", 8500)
OTHER: Key = (WEB, "fd00:0::A", 8500)


def agree(log: CatalogDriver) -> None:
    """Let the upgrade be finalized."""
    log.machine.agreed(SCHEMA)


def merge(log: CatalogDriver) -> tuple[Code, ...]:
    """Finalize the upgrade, and do what the leader does then."""
    agree(log)
    keys = [
        key for key, _ in log.catalog.drains.all()
    ] + log.catalog.instances.own_keys()
    keys = [key for key in keys if canonical(key) is not key]
    codes = log.apply(Respell(keys=tuple(dict.fromkeys(keys)), at_ms=T0_MS)).items
    catalog_invariants.check(log.machine.state)
    return codes


def keys_of(log: CatalogDriver) -> list[Key]:
    return log.catalog.instances.own_keys()


def test_before_the_upgrade_two_spellings_are_two_instances() -> None:
    log = CatalogDriver(schema=BY_TEXT)
    log.register("a", host=ONE[1])
    log.register("b", host=OTHER[1])

    assert keys_of(log) == [ONE, OTHER]
    # Each is found by its own text first.
    assert log.catalog.instances.keys_of(*ONE) == [ONE, OTHER]
    assert log.catalog.instances.keys_of(*OTHER) == [OTHER, ONE]


def test_after_the_upgrade_every_spelling_is_the_same_instance() -> None:
    log = CatalogDriver()
    spellings = ("fd00::a", "FD00::A", "[fd00::a]", "fd00:0:0::a")
    for number, host in enumerate(spellings):
        log.register(f"id-{number}", host=host)

    assert keys_of(log) == [ONE]
    (instance,) = log.instances()
    assert (instance.registrations, instance.registration.host) == (4, "fd00::a")


def test_commands_about_an_instance_find_it_in_any_spelling() -> None:
    log = CatalogDriver()
    log.register("a", host=ONE[1])

    assert log.drain(OTHER) is Code.OK
    assert log.instance("a").status is Status.DRAINING
    assert log.undrain(OTHER) is Code.OK
    generation = log.generation("a")
    opened = SetBreaker(
        key=OTHER, generation=generation, epoch=0, state=BreakerState.FORCED_OPEN,
        cause="by hand", at_ms=T0_MS,
    )  # fmt: skip
    assert log.apply(opened).code is Code.OK
    assert log.instance("a").is_ejected


@pytest.mark.parametrize(
    ("schema", "renewal"),
    [(SchemaOf.addresses_by_value, Code.UNKNOWN_SERVICE_ID), (SCHEMA, Code.REVIVED)],
)
def test_an_exclusive_registration_takes_the_address_in_any_spelling(
    schema: int, renewal: Code
) -> None:
    log = CatalogDriver(schema=schema)
    log.register("a", name="web", host="::ffff:10.0.0.7")
    log.expire("a")
    log.register("b", name="db", host="10.0.0.7")
    log.register("c", name="api", host="[::ffff:a00:7]", exclusive=True)

    assert log.catalog.names() == ("api",)
    gone = log.catalog.tombstones.get("b")
    assert gone is not None
    assert gone.cause == "replaced: 10.0.0.7:8500 belongs to api now"
    assert log.renew("a") == (renewal,)


def test_an_instance_moves_with_all_that_belongs_to_it() -> None:
    log = CatalogDriver(schema=BY_TEXT)
    log.register("a", host=OTHER[1])
    log.register("b", host=OTHER[1])
    log.set_breaker(OTHER, BreakerState.FORCED_OPEN)
    log.drain(OTHER, reason="new disk")
    before = log.instance("a")

    assert merge(log) == (Code.OK,)
    after = log.instance("a")
    assert keys_of(log) == [ONE]
    assert after.registration.host == "fd00::a"
    assert after.breaker == before.breaker
    assert (after.status, after.cause) == (before.status, "drained: new disk")
    assert after.registrations == 2
    assert log.undrain(ONE) is Code.OK
    assert log.instance("a").status is Status.HEALTHY


def test_registrations_of_both_spellings_keep_their_ids_and_leases() -> None:
    log = CatalogDriver(schema=BY_TEXT)
    log.register("a", host=OTHER[1])
    log.register("b", host=ONE[1])
    log.register("c", host=OTHER[1])
    leases = {i: log.catalog.lease(i) for i in "abc"}
    merge(log)

    slot = log.catalog.instances.slot(ONE)
    assert slot is not None
    assert slot.ids == ("a", "b", "c")
    for service_id, before in leases.items():
        after = log.catalog.lease(service_id)
        assert before
        assert after
        assert after.renewed_at == before.renewed_at
        assert after.registration.generation == before.registration.generation
    assert log.renew("a", "b", "c") == (Code.OK,) * 3


def test_a_healthy_instance_stays_in_the_list() -> None:
    for sick, well in ((ONE, OTHER), (OTHER, ONE)):
        log = CatalogDriver(schema=BY_TEXT)
        log.register("well", host=well[1])
        log.register("sick", host=sick[1])
        log.set_status("sick", Status.UNHEALTHY)
        log.set_breaker(well, BreakerState.CLOSED)
        merge(log)
        assert [i.status for i in log.instances()] == [Status.HEALTHY]


def test_an_instance_that_is_cut_off_joins_one_that_is_not() -> None:
    for cut_off in (ONE, OTHER):
        log = CatalogDriver(schema=BY_TEXT)
        for service_id, host in (("a", ONE[1]), ("b", OTHER[1]), ("c", "10.0.0.1")):
            log.register(service_id, host=host)
        assert log.set_breaker(cut_off, BreakerState.OPEN) is Code.OK
        stale = log.catalog.shown(cut_off)
        merge(log)
        view = log.catalog.service("web")
        assert view is not None
        assert len(view.listed) == 2
        assert stale
        assert stale.breaker
        late = log.set_breaker(ONE, BreakerState.OPEN, epoch=stale.breaker.epoch)
        assert late is Code.STALE_GENERATION


def test_what_an_operator_ordered_for_one_spelling_holds_for_the_address() -> None:
    for ordered in (ONE, OTHER):
        log = CatalogDriver(schema=BY_TEXT)
        log.register("a", host=ONE[1])
        log.register("b", host=OTHER[1])
        log.set_breaker(ordered, BreakerState.FORCED_OPEN)
        log.drain(ordered)
        merge(log)
        (instance,) = log.instances()
        assert instance.status is Status.DRAINING
        assert instance.breaker is not None
        assert instance.breaker.state is BreakerState.FORCED_OPEN


def test_a_drain_without_an_instance_moves_too() -> None:
    log = CatalogDriver(schema=BY_TEXT)
    log.register("a", host=OTHER[1])
    log.drain(OTHER)
    log.deregister("a")
    log.register("b", host=ONE[1])
    merge(log)
    assert log.instance("b").status is Status.DRAINING

    log = CatalogDriver(schema=BY_TEXT)
    log.register("a", host=OTHER[1])
    log.drain(OTHER)
    log.deregister("a")
    agree(log)
    log.register("a", host=OTHER[1])  # Before the leader has moved anything.
    assert log.instance("a").status is Status.DRAINING


def test_too_many_registrations_end_as_if_displaced() -> None:
    log = CatalogDriver(Limits(registrations_per_instance=3), BY_TEXT)
    for service_id, host in (("a", ONE), ("b", OTHER), ("c", ONE), ("d", OTHER)):
        log.register(service_id, host=host[1], check=CHECK)
    log.expire("c")
    log.expire("b", "d")  # The last one is kept for its check.
    merge(log)

    slot = log.catalog.instances.slot(ONE)
    assert slot is not None
    assert slot.ids == ("a", "d")

    for service_id, host in (("e", ONE), ("f", ONE), ("g", ONE)):
        log.register(service_id, host=host[1])
    gone = log.catalog.tombstones.get("a")
    assert gone is not None
    assert gone.cause.startswith("displaced")


def test_the_limit_holds_when_two_full_instances_merge() -> None:
    log = CatalogDriver(Limits(registrations_per_instance=2), BY_TEXT)
    for service_id, host in (("a", ONE), ("b", OTHER), ("c", ONE), ("d", OTHER)):
        log.register(service_id, host=host[1])
    merge(log)

    slot = log.catalog.instances.slot(ONE)
    assert slot is not None
    assert slot.ids == ("c", "d")
    for service_id in "ab":
        gone = log.catalog.tombstones.get(service_id)
        assert gone is not None
        assert gone.cause.startswith("displaced")
    # Its process is told at its next heartbeat, and registers again.
    assert log.renew("a") == (Code.UNKNOWN_SERVICE_ID,)


def test_a_registration_that_expired_before_is_revived_at_the_one_address() -> None:
    log = CatalogDriver(schema=BY_TEXT)
    log.register("a", host=OTHER[1])
    log.expire("a")
    merge(log)

    assert log.renew("a") == (Code.REVIVED,)
    assert keys_of(log) == [ONE]


def test_readers_see_one_change() -> None:
    log = CatalogDriver(schema=BY_TEXT)
    log.register("a", host=OTHER[1])
    merge(log)

    assert log.catalog.service_index("web") == log.index
    lines = [
        (line.host, line.before, line.after, line.cause)
        for line in log.catalog.history.of("web")
    ]
    assert lines[1:] == [
        ("fd00::a", "", "healthy", "registered"),
        ("fd00:0::A", "healthy", "", "the same address as fd00::a"),
    ]


def test_there_is_nothing_to_move_twice() -> None:
    log = CatalogDriver(schema=BY_TEXT)
    log.register("a", host=OTHER[1])
    merge(log)
    before = log.snapshot()
    again = log.apply(Respell(keys=(OTHER, ONE), at_ms=T0_MS))

    assert again.items == (Code.UNCHANGED, Code.UNCHANGED)
    assert log.snapshot()[1:] == before[1:]


def _clean(command: AnyCommand) -> AnyCommand:
    """Return the command with canonical hosts."""
    match command:
        case Register():
            host = canonical_host(command.host)
            return msgspec.structs.replace(command, host=host)
        case Drain() | Undrain():
            keys = tuple(map(canonical, command.keys))
            return msgspec.structs.replace(command, keys=keys)
        case SetBreaker():
            return msgspec.structs.replace(command, key=canonical(command.key))
    return command


@pytest.mark.slow
@settings(max_examples=examples(60))
@given(histories)
def test_unclean_hosts_have_the_effect_of_clean_ones(history: list[Step]) -> None:
    """The catalog of all spellings, by value, equals that of one spelling, by text."""
    pair, clean = Pair(), AgreedMachine(LIMITS, BY_TEXT)
    unclean = pair.machine = AgreedMachine(LIMITS, SchemaOf.addresses_by_value)
    for step in history:
        command = pair.fill_in(step)
        pair.position += 1 if pair.position % 3 else 256
        outcome = unclean.apply(pair.position, msgspec.msgpack.encode(command))
        expected = clean.apply(pair.position, msgspec.msgpack.encode(_clean(command)))
        for machine in (unclean, clean):
            machine.applied(pair.position >> 8)
        pair.remember()
        assert outcome == expected, command
        assert list(unclean.snapshot()) == list(clean.snapshot()), command


@settings(max_examples=examples(60))
@given(histories, histories)
@pytest.mark.slow
def test_an_upgrade_at_any_time_leaves_one_instance_for_each_address(
    past: list[Step], future: list[Step]
) -> None:
    pair = Pair(BY_TEXT)
    for step in past:
        pair.step(step)
    twin = AgreedMachine(LIMITS)
    for _ in twin.restore(pair.machine.snapshot()):  # type: ignore[arg-type]
        pass
    machines = pair.machine, twin
    for machine in machines:
        machine.agreed(SCHEMA)
    # The leader moves one after the other, between the commands of clients.
    moves = [k for k, _ in machines[0].catalog.drains.all()] + machines[
        0
    ].catalog.instances.own_keys()
    commands = [Respell(keys=(key,), at_ms=1) for key in moves]
    while future or commands:
        pair.position += 256
        command = commands.pop() if commands else pair.fill_in(future.pop())
        if commands and future and len(future) % 2:
            commands.append(command)  # type: ignore[arg-type]
            command = pair.fill_in(future.pop())
        encoded = msgspec.msgpack.encode(command)
        listed = _listed(machines[0]) if isinstance(command, Respell) else set()
        outcomes = {machine.apply(pair.position, encoded) for machine in machines}
        assert len(outcomes) == 1
        for machine in machines:
            machine.applied(pair.position >> 8)
            catalog_invariants.check(machine.state)
        assert listed <= _listed(machines[0]) | _ordered_off(machines[0])
        pair.remember()
    keys = machines[0].catalog.instances.own_keys() + [
        k for k, _ in machines[0].catalog.drains.all()
    ]
    assert [key for key in keys if canonical(key) is not key] == []
    assert list(machines[0].snapshot()) == list(twin.snapshot())


def _ordered_off(machine: CatalogMachine) -> set[Key]:
    """Return the addresses that operators keep calls away from."""
    catalog = machine.catalog
    drained = {canonical(key) for key, _ in catalog.drains.all()}
    shown = ((key, catalog.shown(key)) for key in list(catalog.breakers))
    return drained | {key for key, i in shown if i is not None and is_forced_open(i)}


def _listed(machine: CatalogMachine) -> set[Key]:
    """Return the addresses that clients are sent to."""
    catalog = machine.catalog
    return {
        canonical((i.registration.name, i.registration.host, i.registration.port))
        for name in catalog.names()
        if (view := catalog.service(name)) is not None
        for i in view.listed
    }
