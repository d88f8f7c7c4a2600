"""Applies the same commands to the catalog and to the naive one, and compares."""

import msgspec

from registry.catalog import outcomes
from registry.catalog.commands import (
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
from registry.catalog.machine import CatalogMachine
from registry.catalog.outcomes import Code, Outcome
from registry.model import Drain, ServiceId, ServiceName, Status
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants
from tests.support.oracles.catalog_copy import CatalogCopy
from tests.support.oracles.naive_catalog import NaiveCatalog
from tests.unit.registry.catalog.histories import (
    IDS,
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
        self.drains: dict[Key, Drain] = dict(machine.state.drains)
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
            name: record.position for name, record in machine.state.policies.items()
        }


class Pair:
    """The catalog and the naive one, with the same log."""

    def __init__(self) -> None:
        self.machine = CatalogMachine(LIMITS)
        self.naive = NaiveCatalog(LIMITS)
        self.position = START
        self._past = [Past(START, self.machine)]

    def step(self, step: Step) -> Outcome:
        """Apply one command to both and compare outcomes, views and indices."""
        command = self.fill_in(step)
        # Some entries have several commands.
        self.position += 1 if self.position % 3 else 256
        before = list(self.machine.snapshot())
        self.machine.listeners = ()
        copy = CatalogCopy(self.machine)
        encoded = msgspec.msgpack.encode(command)
        outcome = outcomes.decode(apply_one(self.machine, self.position, encoded))
        expected = self.naive.apply(self.position, command)

        assert outcome == expected, command
        if not _took_effect(outcome):
            assert list(self.machine.snapshot()) == before, (
                "a refusal changed something"
            )
        self.machine.applied(self.position >> 8)
        assert not copy.missed(), "a change without a call to the listeners"
        self.remember()
        self.compare()
        return outcome

    def compare(self) -> None:
        """Compare everything that readers can see."""
        catalog_invariants.check(self.machine.state)
        catalog, naive = self.machine.catalog, self.naive
        assert list(catalog.names()) == naive.names()
        for name in NAMES:
            view = catalog.service(name)
            instances = naive.instances(name)
            shown = [] if view is None else list(view.instances)
            healthy = [] if view is None else list(view.healthy)
            assert shown == instances
            assert healthy == [i for i in instances if i.status is Status.HEALTHY]
            assert list(view.listed if view else ()) == naive.listed(name)
            assert catalog.service_index(name) == naive.index_of(name)
            assert list(catalog.history(name)) == naive.history(name)
        for service_id in IDS:
            lease = catalog.lease(service_id)
            renewed_at = None if lease is None else lease.renewed_at
            assert renewed_at == naive.renewed_at(service_id)
            assert catalog.registration(service_id) == naive.registration(service_id)
        assert catalog.registrations == naive.count()
        assert catalog.removal_index("none") == naive.last_removal
        assert list(self.machine.state.gone.entries.values()) == naive.gone()
        assert list(self.machine.state.ended.entries.values()) == naive.ended()
        assert catalog.drains() == naive.drains()
        assert catalog.breaker_states() == naive.breaker_states()
        assert list(self.machine.state.policies.items()) == naive.policies()
        events = self.machine.events.entries
        told = [(n.what, n.name, n.transition) for n in events]
        assert sorted(told, key=repr) == sorted(naive.unshipped(), key=repr)
        expired = [i for i, e in self.machine.state.leases.items() if e.expired]
        assert set(expired) == set(naive.expired())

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


def _took_effect(outcome: Outcome) -> bool:
    if outcome.code is not Code.OK:
        return False
    return not outcome.items or not {Code.OK, Code.REVIVED}.isdisjoint(outcome.items)
