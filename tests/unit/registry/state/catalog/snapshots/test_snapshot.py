"""Snapshots: equal states give equal bytes, and invalid snapshots are refused."""

from collections.abc import Iterable

import msgspec
import pytest

from bench.fakes.catalog import AgreedMachine
from registry.model import BreakerState, ServiceId, ServiceName, Status
from registry.state.catalog.commands import SCHEMA, Register
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.snapshots.sections import sections_of
from registry.state.catalog.snapshots.snapshot import FORMAT, MAX_CHUNK_BYTES, Header
from tests.formats.command_histories import SAMPLES, read
from tests.support.catalog_driver import CHECK, KEY, T0_MS, CatalogDriver
from tests.support.oracles import catalog_invariants

CUT_OFF = (ServiceName("web"), "web-3", 8500)


def restored(chunks: Iterable[bytes]) -> CatalogMachine:
    """Return a machine that has restored these chunks."""
    machine = AgreedMachine()
    for _ in machine.restore(iter(chunks)):
        pass
    return machine


def filled() -> CatalogDriver:
    """Return a catalog with at least one record of each kind."""
    log = CatalogDriver()
    log.register("a", name="web", tags=("blue",))
    log.register("b", name="web")
    log.register("c", name="web", host="web-2")
    log.register("d", name="api")
    log.register("e", name="old")
    log.set_status("c", Status.UNHEALTHY)
    log.renew("a", "d", at_ms=T0_MS + 5)
    log.expire("d", "e")
    log.register("f", name="web", host="web-3", check=CHECK)
    log.expire("f")
    log.register("g", name="api")
    log.deregister("g")
    log.drain()
    log.set_breaker(CUT_OFF, BreakerState.OPEN)
    log.set_policy("web", Policy(failover=(ServiceName("api"),)))
    log.set_policy("absent", Policy())
    return log


def test_a_restored_machine_has_the_same_state() -> None:
    log = filled()
    machine = restored(log.snapshot())

    catalog_invariants.check(machine.state)
    assert list(machine.snapshot()) == log.snapshot()
    assert machine.catalog.index == log.index
    assert machine.catalog.service("web") == log.catalog.service("web")
    assert machine.catalog.names() == log.catalog.names()
    assert (
        machine.catalog.instances.removal_index == log.catalog.instances.removal_index
    )
    assert machine.catalog.instances.healthy == log.catalog.instances.healthy
    assert machine.catalog.drains.all() == log.catalog.drains.all()
    assert machine.catalog.history.of("old") == log.catalog.history.of("old") != ()
    assert (
        machine.catalog.tombstones.get("g")
        == log.catalog.tombstones.get("g")
        is not None
    )
    assert machine.catalog.instances.addresses.services_at("web-3", 8500) == ("web",)
    assert list(machine.catalog.breakers) == list(log.catalog.breakers) == [CUT_OFF]
    assert machine.catalog.breaker_states() == log.catalog.breaker_states()
    assert (
        machine.catalog.policies.names()
        == log.catalog.policies.names()
        == ["web", "absent"]
    )
    assert (
        machine.catalog.policies.get("web")
        == log.catalog.policies.get("web")
        is not None
    )


def test_a_snapshot_has_the_lowest_schema_that_can_hold_it() -> None:
    log = CatalogDriver(schema=3)
    log.register("a")
    assert schema_of(log) == 2
    log.set_breaker(KEY, BreakerState.MONITOR)
    assert schema_of(log) == 3
    log.deregister("a")
    assert schema_of(log) == 2
    log.set_policy("web", Policy())
    assert schema_of(log) == 3
    log.set_policy("web", None)
    assert schema_of(log) == 2


def test_a_snapshot_has_the_agreed_schema_from_12_on() -> None:
    log = CatalogDriver()
    log.register("a")

    assert schema_of(log) == SCHEMA


def schema_of(log: CatalogDriver) -> int:
    """Return the schema of a snapshot taken now."""
    return msgspec.msgpack.decode(log.snapshot()[0], type=Header).schema


def test_a_restored_state_shares_equal_values() -> None:
    log = CatalogDriver()
    log.register("a", name="a-long-name", host="a-long-host")
    state = restored(log.snapshot()).state
    ((key, slot),) = state.slots.items()
    (lease,) = state.leases.values()
    (transition,) = state.history.of(ServiceName("a-long-name"))
    registration = lease.registration

    assert slot.key is key
    assert key[0] is registration.name
    assert key[1] is registration.host is transition.host
    assert slot.ids[0] is registration.service_id is transition.service_id
    assert slot.since_ms is registration.registered_at_ms is transition.at_ms
    assert lease.renewed_at is registration.generation is transition.position


def test_an_expired_registration_can_be_revived_after_a_restore() -> None:
    log = filled()
    log.machine = restored(log.snapshot())
    log.catalog = log.machine.catalog

    codes = log.renew("d", "f", "g", "none")
    assert codes[:2] == (Code.REVIVED, Code.REVIVED)
    assert codes[2:] == (Code.UNKNOWN_SERVICE_ID, Code.UNKNOWN_SERVICE_ID)


def test_a_snapshot_has_the_state_of_its_beginning() -> None:
    log = filled()
    then = log.snapshot()
    chunks = log.machine.snapshot()
    log.renew("a", "b", "c", at_ms=T0_MS + 99)
    log.deregister("c")
    log.register("h", name="more")
    log.undrain()

    assert list(chunks) == then


def test_readers_see_the_old_state_until_the_restore_ends() -> None:
    log = filled()
    catalog = log.catalog
    other = CatalogDriver()
    other.register("z", name="other")
    steps = log.machine.restore(iter(other.snapshot()))
    for _ in steps:
        assert catalog.names() == ("web",)

    assert catalog.names() == ("other",)
    assert catalog.index == 1


def test_a_restored_state_is_correct_while_the_old_one_is_freed() -> None:
    log = filled()
    chunks = log.snapshot()
    for _ in range(2):
        for _ in log.machine.restore(iter(chunks)):
            pass
        log.machine.applied(log.index)

    assert log.snapshot() == chunks
    catalog_invariants.check(log.machine.state)


def test_replaced_states_are_freed_step_by_step() -> None:
    log = filled()
    chunks = log.snapshot()
    former = []
    for _ in range(2):
        former.append(log.machine.state)
        for _ in log.machine.restore(iter(chunks)):
            pass
    filled_still = [len(state.leases) for state in former]
    for _ in range(2):
        log.machine.applied(log.index)

    assert 0 not in filled_still
    for state in former:
        left = [len(state.leases), len(state.services), len(state.history.names())]
        assert (left, len(state.instances.names), len(state.instances.addresses)) == (
            [0] * 3,
            0,
            0,
        )


def test_hosts_with_several_ports_are_freed_in_steps() -> None:
    log = CatalogDriver()
    for number in range(20):
        log.register(f"id-{number}", host=f"host-{number // 2}", port=number + 1)
    instances = log.machine.state.instances

    while not instances.discard(3):
        pass

    assert not instances.addresses.hosts()


def test_only_a_few_replaced_states_wait_to_be_freed() -> None:
    log = filled()
    chunks = log.snapshot()
    former = []
    for _ in range(4):
        former.append(log.machine.state)
        for _ in log.machine.restore(iter(chunks)):
            pass
    for _ in former:
        log.machine.applied(log.index)

    # The machine has dropped the first two at once. Only this test still holds them.
    assert [bool(state.leases) for state in former] == [True, True, False, False]


def test_an_empty_catalog_has_a_snapshot() -> None:
    assert restored(CatalogDriver().snapshot()).catalog.instances.service_count == 0


def test_large_registrations_are_split_over_chunks() -> None:
    log = CatalogDriver()
    for number in range(200):
        command = Register(
            service_id=ServiceId(f"id-{number}"),
            name=ServiceName("web"),
            host="web",
            port=number + 1,
            at_ms=T0_MS,
            ttl_seconds=300.0,
            metadata={f"key-{k}": "x" * 1000 for k in range(8)},
        )
        log.apply(command)
    chunks = log.snapshot()

    assert max(map(len, chunks)) <= MAX_CHUNK_BYTES < sum(map(len, chunks))
    assert list(restored(chunks).snapshot()) == chunks


def test_a_truncated_or_reordered_stream_is_refused() -> None:
    chunks = filled().snapshot()
    broken = [chunks[:n] for n in range(len(chunks))]
    broken.append(chunks[1:])
    broken.append([*chunks, chunks[0]])
    broken.append([chunks[0], *reversed(chunks[1:])])
    broken.extend(chunks[:n] + chunks[n + 1 :] for n in range(len(chunks)))

    for stream in broken:
        with pytest.raises(ValueError, match="snapshot"):
            restored(stream)


def recorded_snapshots() -> list[list[bytes]]:
    samples = [h.snapshot for h in read(SAMPLES / "histories-0.3.0.msgpack.xz")]
    samples += [
        msgspec.msgpack.decode(file.read_bytes())
        for file in sorted(SAMPLES.glob("catalog_schema_1?/*snapshot*.msgpack"))
    ]
    return samples


def test_every_section_of_a_replaced_state_is_freed_in_steps() -> None:
    for sample in recorded_snapshots():
        state = restored(sample).state
        while not state.discard(100):
            pass

        left = [section.tag for section in sections_of(state) if section.items()]
        assert not left, "add these to the `discard` of their store"


def test_a_snapshot_is_refused_whichever_section_it_lacks() -> None:
    untried = {section.tag for section in sections_of(CatalogDriver().machine.state)}
    for sample in recorded_snapshots():
        chunks = list(restored(sample).snapshot())
        for place, chunk in enumerate(chunks):
            if (tag := msgspec.msgpack.decode(chunk)[0]) in untried:
                untried.remove(tag)
                with pytest.raises(ValueError, match=r"a snapshot (promises|holds)"):
                    restored(chunks[:place] + chunks[place + 1 :])

    assert not untried, "record a sample with these sections in tests/formats/"


def test_a_snapshot_of_another_format_is_refused() -> None:
    header = Header(FORMAT, SCHEMA, 1, 0, 0, 0, 0, 0)
    newer = msgspec.structs.replace(header, schema=SCHEMA + 1)
    foreign = msgspec.structs.replace(header, format="something else")
    encode = msgspec.msgpack.encode

    for stream in ([b"\xc1"], [encode(newer)], [encode(foreign)], [encode({"a": 1})]):
        with pytest.raises(ValueError, match="snapshot"):
            restored(stream)


def test_a_breaker_without_its_instance_is_refused() -> None:
    log = filled()
    ((_, breaker),) = log.machine.state.breakers.items()
    chunks, encode = log.snapshot(), msgspec.msgpack.encode
    place = chunks.index(encode(("breakers", [(CUT_OFF, breaker)])))
    chunks[place] = encode(("breakers", [((CUT_OFF[0], "absent", 1), breaker)]))

    with pytest.raises(ValueError, match="a breaker without its instance"):
        restored(chunks)


def test_a_registration_without_its_instance_is_refused() -> None:
    log = filled()
    state = log.machine.state
    leases = [*state.leases.values()]
    moved = msgspec.structs.replace(
        leases[0],
        registration=msgspec.structs.replace(leases[0].registration, host="elsewhere"),
    )
    chunks = log.snapshot()
    encode = msgspec.msgpack.encode
    place = chunks.index(encode(("leases", leases)))
    chunks[place] = encode(("leases", [moved, *leases[1:]]))

    with pytest.raises(ValueError, match="without its registrations"):
        restored(chunks)
