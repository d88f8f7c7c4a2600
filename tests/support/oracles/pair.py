"""Applies the same commands to the catalog and to the naive one, and compares."""

from collections.abc import Iterable
from itertools import zip_longest

import msgspec

from bench.fakes.catalog import AgreedMachine
from registry.model import Drain, Instance, ServiceId, ServiceName
from registry.state.catalog import outcomes
from registry.state.catalog.commands import (
    SCHEMA,
    AnyCommand,
    Expire,
    Expiry,
    Forget,
    Key,
    SetBreaker,
    SetPolicy,
    SetStatus,
    Shipped,
    Undrain,
    needing,
)
from registry.state.catalog.limits import Limits
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants
from tests.support.oracles.catalog_copy import CatalogCopy
from tests.support.oracles.naive_catalog import NaiveCatalog
from tests.support.oracles.naive_memory import Entry
from tests.support.oracles.naive_routing import listed
from tests.unit.registry.state.catalog.histories import (
    KEYS,
    LIMITS,
    NAMES,
    Judged,
    Late,
    Old,
    Resume,
    Ruled,
    Told,
)

START = 256
Step = AnyCommand | Late | Resume | Old | Told | Judged | Ruled


class Past:
    """What a replica could have seen of the catalog after one command."""

    def __init__(self, position: int, machine: CatalogMachine) -> None:
        self.position = position
        self.drains: dict[Key, Drain] = dict(machine.state.drains.entries)
        self.leases = {
            i: (lease.registration.generation, lease.renewed_at)
            for i, lease in machine.state.leases.items()
        }
        self.breakers: dict[Key, tuple[int, int]] = {
            key: (i.registration.generation, i.breaker.epoch if i.breaker else 0)
            for service in machine.state.services.values()
            for key, i in service.shown.items()
        }
        self.policies: dict[ServiceName, int] = {
            name: record.position
            for name, record in machine.state.policies.entries.items()
        }


class Pair:
    """The catalog and the naive one, with the same log."""

    def __init__(self, schema: int = SCHEMA, limits: Limits = LIMITS) -> None:
        self.machine = AgreedMachine(limits, schema)
        self.naive = NaiveCatalog(limits, schema)
        self.position = START
        self._past = [Past(START, self.machine)]
        self._names = set(NAMES)

    def agree(self, schema: int) -> None:
        """Finalize an upgrade."""
        self.machine.agreed(schema)
        self.naive.schema = schema

    def apply(self, command: AnyCommand) -> Outcome:
        """Apply one command to both, and compare only the outcomes."""
        # Some entries have several commands.
        self.position += 1 if self.position % 3 else 256
        encoded = msgspec.msgpack.encode(command)
        outcome = outcomes.decode(apply_one(self.machine, self.position, encoded))
        self.machine.applied(self.position >> 8)
        expected = self.naive.apply(self.position, command)
        assert expected in (None, outcome), (command, outcome, expected)
        self._names.update(self.naive.names())
        return outcome

    def step(self, step: Step) -> Outcome:
        """Apply and compare; also check the invariants and the calls to listeners."""
        # Without the header, which names the index.
        before = list(self.machine.snapshot())[1:]
        self.machine.listeners = ()
        copy = CatalogCopy(self.machine)
        outcome = self.apply(self.fill_in(step))
        if not _took_effect(outcome):
            after = list(self.machine.snapshot())[1:]
            assert after == before, "a refusal changed something"
        assert not copy.missed(), "a change without a call to the listeners"
        catalog_invariants.check(self.machine.state)
        self.remember()
        self.compare()
        return outcome

    def compare(self) -> None:
        """Compare everything that readers can see, except outages and callers."""
        catalog, state, naive = self.machine.catalog, self.machine.state, self.naive
        _same(catalog.names(), naive.names())
        for name in sorted(self._names):
            if (view := catalog.service(name)) is not None:
                instances = naive.instances(name)
                _same(view.every(), naive.every(name))
                _same(view.instances, instances)
                _same(view.healthy, [i for i in instances if i.status == "healthy"])
                _same(view.listed, listed(instances))
            _same(catalog.history.of(name), naive.history(name))
            vacated = {key[1:] for key in naive.vacated if key[0] == name}
            assert catalog.vacated(name) == vacated
            assert catalog.service_index(name) == naive.index_of(name), name
        for entry in naive.entries():
            self._compare_entry(entry)
        assert catalog.registrations + len(catalog.machines.slots) == len(
            naive.entries()
        )
        assert catalog.instances.removal_index == naive.last_removal
        assert catalog.breaker_states() == naive.breaker_states()
        _same(*map(_without_heartbeats, (catalog.machines.find(), naive.machines())))
        _same(catalog.syncs.records.items(), naive.syncs.items())
        reserved = catalog.reservations
        assert reserved.items() == [(*k, *v) for k, v in naive.reserved.items()]
        waiting = catalog.copies.waiting.values()
        _same([(w.registration, w.size_bytes) for w in waiting], naive.waiting.values())
        _same(catalog.drains.all(), naive.drains())
        _same(state.vacated_addresses.entries.items(), naive.vacated.items())
        _same(state.tombstones.gone.entries.values(), naive.gone())
        _same(state.tombstones.ended.entries.values(), naive.ended())
        _same(state.policies.entries.items(), naive.policies())
        _same(state.policies.applied.items(), naive.applied_routes)
        histories = state.policies.history.entries.items()
        _same([(n, one) for n, kept in histories for one in kept], naive.policy_changes)
        events = self.machine.events.entries
        _same([(e.what, e.name, e.transition) for e in events], naive.unshipped())

    def _compare_entry(self, entry: Entry) -> None:
        catalog, service_id = self.machine.catalog, entry.service_id
        lease = catalog.lease(service_id)
        for field in ("registration", "renewed_at", "heartbeat_ms", "expired"):
            assert getattr(lease, field) == getattr(entry, field), (lease, entry)
        assert catalog.maintenance(service_id) == entry.maintenance, entry
        _same(catalog.results.of(service_id), entry.results)
        _same(catalog.results.bodies_of(service_id), entry.bodies)

    def remember(self) -> None:
        """Note what a replica could see now."""
        self._past.append(Past(self.position, self.machine))

    def fill_in(self, step: Step) -> AnyCommand:
        """Return the command of a step, by what replicas can have seen."""
        match step:
            case Late(status=None, at_ms=at_ms):
                items = tuple(Expiry(*s, 300.0) for s in self._seen(step))
                return Expire(schema=1 + step.by_check, items=items, at_ms=at_ms)
            case Late(status=status, at_ms=at_ms, by_check=by_check):
                ((service_id, generation, _),) = self._seen(step)
                assert status is not None
                by_service = step.by_service and not by_check
                says = "reported" if by_service else "turned"
                command = SetStatus(
                    service_id=service_id,
                    generation=generation,
                    status=status,
                    cause=f"{says} {status}, {at_ms % 2}",
                    at_ms=at_ms,
                    by_check=by_check,
                    by_service=by_service,
                )
                return msgspec.structs.replace(command, schema=needing(command))
            case Resume(keys=keys, ago=ago, at_ms=at_ms):
                drain = None if ago is None else self._ago(ago).drains.get(keys[0])
                drained_at = 0 if drain is None else drain.position
                return Undrain(
                    keys=keys, cause="undrained", at_ms=at_ms, drained_at=drained_at
                )
            case Judged(number=number, state=state, at_ms=at_ms):
                seen = self._ago(step.ago).breakers or {KEYS[0]: (0, 0)}
                key, (generation, epoch) = list(seen.items())[number % len(seen)]
                return SetBreaker(
                    key=key,
                    generation=generation,
                    epoch=epoch,
                    state=state,
                    cause=step.cause,
                    ejections=at_ms,
                    open_ms=5_000 + at_ms,
                    permits=(("a", 2), ("b", 1)),
                    limit_ms=at_ms,
                    at_ms=at_ms,
                )
            case Ruled(name=name, policy=policy, at_ms=at_ms):
                expected = -1
                if step.ago is not None:
                    expected = self._ago(step.ago).policies.get(name, 0)
                return SetPolicy(
                    name=name, policy=policy, expected=expected, at_ms=at_ms
                )
            case Told(ago=ago, at_ms=at_ms):
                return Shipped(upto=self._ago(ago).position, at_ms=at_ms)
            case Old(ago=ago, at_ms=at_ms):
                return Forget(before=self._ago(ago).position, at_ms=at_ms)
        return step

    def _ago(self, count: int) -> Past:
        return self._past[max(0, len(self._past) - 1 - count)]

    def _seen(self, late: Late) -> list[tuple[ServiceId, int, int]]:
        known = self._ago(late.ago).leases
        return [(i, *known.get(i, (0, 0))) for i in late.service_ids]


def _same(real: Iterable[object], naive: Iterable[object]) -> None:
    for ours, theirs in zip_longest(real, naive):
        assert ours == theirs, f"\nreal:  {ours}\nnaive: {theirs}"


def _without_heartbeats(records: list[Instance]) -> list[Instance]:
    # The catalog does not keep this field up to date for machines.
    return [msgspec.structs.replace(one, last_heartbeat_ms=0) for one in records]


def _took_effect(outcome: Outcome) -> bool:
    if outcome.code is not Code.OK:
        return False
    return not outcome.items or not {Code.OK, Code.REVIVED}.isdisjoint(outcome.items)
