"""A copy of the catalog that learns of changes only by the calls of ``Listener``."""

from msgspec.structs import replace

from registry.catalog.commands import Key
from registry.catalog.machine import CatalogMachine, Listener
from registry.catalog.views import is_listed, is_panic
from registry.model import CheckState, ServiceName


class CatalogCopy(Listener):
    """Reads the state and not the views, as building a view changes the state."""

    def __init__(self, machine: CatalogMachine) -> None:
        self._machine = machine
        self.restored()
        machine.listen(self)

    def restored(self) -> None:
        self._known = self._everything()
        self._index = self._machine.state.index

    def policy_changed(self, name: ServiceName) -> None:
        self._known[name] = self._machine.state.policies.get(name)

    def changed(self, keys: list[Key]) -> None:
        self._known.update({key: self._facts(key) for key in keys})

    def applied(self, index: int, events: object) -> None:
        self._index = index

    def missed(self) -> list[object]:
        """Return the keys, names of policies and index that were not announced."""
        known, now = self._known, self._everything()
        missed: list[object] = [k for k in known | now if known.get(k) != now.get(k)]
        if self._index != self._machine.state.index:
            missed.append(self._machine.state.index)
        return missed

    def _everything(self) -> dict[Key | ServiceName, object]:
        state = self._machine.state
        found: dict[Key | ServiceName, object] = {}
        found.update(state.policies.items())
        found.update({key: self._facts(key) for key in (*state.slots, *state.drains)})
        return found

    def _facts(self, key: Key) -> object:
        """Return what readers see, without what may change unannounced."""
        state = self._machine.state
        drain = state.drains.get(key)
        if key not in state.slots:
            return drain and drain.position
        service = state.services[key[0]]
        instance = service.shown[key]
        results = tuple(
            (r.check_id, r.state, r.since_ms, r.state is CheckState.PASSING or r.output)
            for r in instance.results
        )
        return (
            replace(instance, last_heartbeat_ms=0, results=()),
            results,
            is_listed(instance, is_panic=is_panic(service)),
        )
