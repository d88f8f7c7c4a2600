"""A copy of the catalog that learns of changes only by the calls of ``Listener``."""

from msgspec.structs import replace

from registry.model import CheckState, Instance, ServiceName
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.machine import CatalogMachine, Listener
from registry.state.catalog.records import instance_key
from registry.state.catalog.views import is_listed
from tests.support.oracles.catalog_invariants import all_slots
from tests.support.oracles.naive_failovers import stand_ins


class CatalogCopy(Listener):
    """Reads the state and not the views, as building a view changes the state."""

    def __init__(self, machine: CatalogMachine) -> None:
        self._machine = machine
        self.restored()
        machine.listen(self)

    def restored(self) -> None:
        self._known = self._everything()
        self._instances = self._all_instances()
        self._index = self._machine.state.index

    def policy_changed(self, name: ServiceName) -> None:
        _put(self._known, name, self._machine.state.policies.get(name))

    def changed(self, keys: list[Key]) -> None:
        for key in keys:
            _put(self._known, key, self._facts(key))

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        for key in keys:
            _put(self._instances, key, self._instance(key))

    def applied(self, index: int, events: object) -> None:
        self._index = index

    def missed(self) -> list[object]:
        """Return the keys, names of policies and index that were not announced."""
        missed: list[object] = [
            key
            for known, now in (
                (self._known, self._everything()),
                (self._instances, self._all_instances()),
            )
            if known != now
            for key in known | now
            if known.get(key) != now.get(key)
        ]
        if self._index != self._machine.state.index:
            missed.append(self._machine.state.index)
        return missed

    def _everything(self) -> dict[Key | ServiceName, object]:
        state = self._machine.state
        found: dict[Key | ServiceName, object] = {}
        found.update(state.policies.entries.items())
        keys = (*state.slots, *state.drains.entries, *self._stand_ins())
        found.update({key: self._facts(key) for key in keys})
        return found

    def _stand_ins(self, name: str | None = None) -> dict[Key, list[Instance]]:
        """Return those of one service, or of all."""
        state = self._machine.state
        return {
            key: found
            for each, failover in state.failovers.entries.items()
            if name in (None, each)
            for key, found in stand_ins(state, each, failover.datacenter).items()
        }

    def _facts(self, key: Key) -> object:
        """Return what readers see, without what may change unannounced."""
        state = self._machine.state
        drain = state.drains.get(key)
        if key not in state.slots:
            found = self._stand_ins(key[0]).get(key)
            return (drain and drain.position, found) if drain or found else None
        service = state.services[key[0]]
        crowd = service.crowds.get(key)
        others = crowd and {k: self._seen(m[1]) for k, m in crowd.members.items()}
        return self._seen(service.shown[key]), others

    def _all_instances(self) -> dict[InstanceKey, object]:
        each = self._stand_ins().values()
        more = [instance_key(one.registration) for found in each for one in found]
        keys = (*all_slots(self._machine.state), *more)
        return {key: self._instance(key) for key in keys}

    def _instance(self, key: InstanceKey) -> object:
        """Return one instance or record, with its own status; None if it is absent."""
        state = self._machine.state
        slot = state.instances.slot(key)
        if slot is None:
            found = self._stand_ins(key[0]).get(key[:3], ())
            return next((i for i in found if instance_key(i.registration) == key), None)
        if not key[0]:
            return slot, self._seen(state.machines.shown[key])
        service = state.services[key[0]]
        crowd = service.crowds.get(slot.key)
        instance = service.shown[slot.key] if crowd is None else crowd.members[key][1]
        return slot, self._seen(instance)

    def _seen(self, instance: Instance) -> object:
        is_panic = self._machine.catalog.is_panic(instance.registration.name)
        return announced(instance), is_listed(instance, is_panic=is_panic)


def announced(instance: Instance) -> object:
    """Return an instance without what may change unannounced."""
    results = [
        (r.check_id, r.state, r.since_ms, r.state is CheckState.PASSING or r.output)
        for r in instance.results
    ]
    return replace(instance, last_heartbeat_ms=0, results=()), results


def _put(known: dict, key: object, value: object) -> None:
    if value is None:
        known.pop(key, None)
    else:
        known[key] = value
