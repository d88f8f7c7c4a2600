"""An entry applied as a batch gives what its commands give one by one (I1)."""

from dataclasses import replace
from random import Random

import msgspec
import pytest

from bench.fakes.catalog import AgreedMachine
from cluster.ledger import INTERNAL_REFUSAL
from cluster.state_machine import UnknownCommand
from registry.model import Check, NamedCheck, Status
from registry.state.catalog import commands as c
from registry.state.catalog.instances.new_instances import is_register, register_new
from registry.state.catalog.limits import LIMITS
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.rules import SchemaOf
from tests.formats.catalog_samples import as_released
from tests.support.catalog_driver import OnEvents
from tests.support.oracles import catalog_invariants
from tests.support.random_commands import CHECKS, MACHINES

HOSTS = ("a", "A", "10.0.0.1", "fd00::a", "[fd00::a]", "FD00:0::a", "fe80::1%Eth0")
METADATA = ({}, {"a": 1}, {"a": 1.0}, {"a": True, "b": "x" * 600}, {"bad": [1]})
TIGHT = replace(
    LIMITS, registrations=25, bytes=6_000, history=20, history_of_service=8, events=7
)
encode = msgspec.msgpack.encode


def _command(random: Random, position: int) -> bytes:
    pick = random.choice
    service_id, at_ms = f"id-{random.randrange(60)}", random.randrange(1, 1_000)
    key = (pick(("web", "db", "shop")), pick(HOSTS), random.randrange(1, 5))
    if random.random() < 0.35:
        others = (
            c.Deregister(service_id=service_id, at_ms=at_ms),
            c.Deregister(service_id=service_id, crashed="signal 9", at_ms=at_ms),
            c.Renew(service_ids=(service_id,), at_ms=at_ms),
            c.Drain(keys=(key,), reason="repair", at_ms=at_ms),
            c.Shipped(upto=max(0, position - 600), at_ms=at_ms),
            c.Forget(before=position - 900, at_ms=at_ms),
        )
        return encode(pick(others))
    command = c.Register(
        *key,
        health_endpoint=pick(("", "/health")),
        metadata=pick(METADATA),
        tags=pick(((), ("blue", "v2"))),
        zone=pick(("", "eu")),
        weight=pick((1, 0)),
        version=pick(("", "1.2")),
        check=pick((None, None, Check(), Check("tcp", failures=2))),
        checks=(NamedCheck(id="disk"),) if random.random() < 0.05 else (),
        schema=pick((1, 2)),
        service_id=service_id,
        at_ms=at_ms,
        ttl_seconds=pick((0.0, -0.0, 30.0)),
        initial_status=pick((Status.HEALTHY, Status.STARTING, Status.UNHEALTHY)),
        exclusive=random.random() < 0.05,
    )
    if random.random() < 0.3:
        return encode(
            msgspec.structs.replace(
                command,
                is_separate=random.random() < 0.9,
                checks=tuple(random.sample(CHECKS, pick((0, 1, 2)))),
                annotations=pick(((), (("consul.node", "N"), ("stands_for", "id")))),
                machine=pick(((), *MACHINES)),
                expected=pick((-1, 0, 0, c.UNUSED_ID, 512)),
            )
        )
    is_released = not command.checks and random.random() < 0.3
    return as_released(command) if is_released else encode(command)


def _expiry(machine: CatalogMachine, random: Random) -> bytes:
    leases = list(machine.state.leases.items())
    items = [
        c.Expiry(service_id, lease.registration.generation, lease.renewed_at)
        for service_id, lease in random.sample(leases, min(1, len(leases)))
    ]
    return encode(c.Expire(items=tuple(items), at_ms=1))


def _about_an_outage(machine: CatalogMachine, random: Random) -> bytes:
    name = random.choice(("web", "db", "shop"))
    if (outage := machine.state.outages.get(name)) and random.random() < 0.3:
        return encode(c.Dismiss(name=name, expected=outage.position, at_ms=1))
    missed = ((name, machine.state.index),)
    note = c.NoteCallers(replica="a", expected=0, steady_ms=0, missed=missed, at_ms=1)
    return encode(note)


class Replica(AgreedMachine):
    def __init__(self, limits, schema):
        super().__init__(limits, schema)
        self.heard = []
        self.listen(OnEvents(self.heard.append))

    def all_of(self, index, answered):
        changed = dict.fromkeys(
            [*self.state.changes.addresses, *self.state.changes.separate]
        )
        self.applied(index)
        return answered, list(changed), self.heard, list(self.snapshot())

    def as_batch(self, index, commands):
        answered = []
        while len(answered) < len(commands):
            try:
                self.apply_all(index << 8, commands, answered)
            except msgspec.ValidationError:
                answered.append(INTERNAL_REFUSAL)
        return self.all_of(index, answered)

    def one_by_one(self, index, commands):
        answered = []
        for place, command in enumerate(commands):
            try:
                answered.append(self.apply((index << 8) + place, command))
            except msgspec.ValidationError:
                answered.append(INTERNAL_REFUSAL)
        return self.all_of(index, answered)


@pytest.mark.parametrize("limits", [LIMITS, TIGHT], ids=["wide", "tight"])
@pytest.mark.parametrize("schema", [5, c.SCHEMA])
@pytest.mark.slow
def test_both_ways_give_the_same_outcomes_events_and_snapshots(limits, schema):
    for seed in range(25):
        random = Random(seed)
        batch, single = Replica(limits, schema), Replica(limits, schema)
        for index in range(2, 18):
            count = random.randrange(12)
            entry = [_command(random, index << 8) for _ in range(count)]
            entry.append(_expiry(single, random))
            if schema >= SchemaOf.outages:
                entry.insert(0, _about_an_outage(single, random))
            assert batch.as_batch(index, entry) == single.one_by_one(index, entry), seed
        catalog_invariants.check(batch.state)


def _new(port: int, **fields) -> c.Register:
    return c.Register(
        "web",
        "10.0.0.1",
        port,
        service_id=f"id-{port}",
        at_ms=1,
        ttl_seconds=9.0,
        **fields,
    )


@pytest.mark.parametrize("written", [encode, as_released])
def test_usual_registrations_of_this_and_the_released_version_are_a_batch(written):
    machine = AgreedMachine()
    machine.apply(256, encode(_new(1)))
    usual = (_new(2), _new(3, health_endpoint="/health", metadata={"a": 1}), _new(1))
    entry = [written(command) for command in usual]

    assert all(map(is_register, entry))
    assert len(register_new(machine.state, 512, entry, 0)) == 2


def test_a_registration_of_a_newer_schema_stops_the_replica():
    machine = AgreedMachine()
    machine.apply(256, encode(_new(1)))

    with pytest.raises(UnknownCommand):
        machine.apply_all(512, [encode(_new(2, schema=c.SCHEMA + 1))], [])


def test_events_for_the_shipped_log_are_kept_where_no_line_is_written():
    silent, logging = Replica(LIMITS, c.SCHEMA), Replica(LIMITS, c.SCHEMA)
    silent.log_registrations(is_on=False)
    for replica in (silent, logging):
        replica.as_batch(2, [encode(_new(1))])
        replica.as_batch(3, [encode(_new(2))])
        replica.as_batch(4, [encode(c.Shipped(upto=0, at_ms=1)), encode(_new(3))])

    assert (len(silent.heard), len(logging.heard)) == (1, 3)
    assert list(silent.snapshot()) == list(logging.snapshot())
    assert len(silent.events) == 1
