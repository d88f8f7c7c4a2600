"""Remembers the stand-ins of failovers, for the reports that name only an address.

Datacenters may use the same private addresses. The report of a call to a stand-in can
arrive after the failover has ended. By then, a local instance may have the stand-in's
address. The failure of that call must not count against the local instance.
"""

import math

from registry.model import Instance
from registry.ports import Clock
from registry.state.catalog.commands import Key
from registry.state.catalog.machine import Listener
from registry.state.catalog.views import Catalog
from registry.support.bounded_map import BoundedMap

# A call's report arrives within this time after the call ends. The client library
# collects reports for 5 s before it sends them.
REPORTED_WITHIN_S = 15.0
# The most stand-ins that are remembered after their end.
MAX_FORMER = 20_000


class StandIns(Listener):
    """The current and recently ended stand-ins, by address.

    Each replica has one object of this class.
    """

    def __init__(self, catalog: Catalog, clock: Clock) -> None:
        self._catalog = catalog
        self._clock = clock
        self._present: dict[Key, Instance] = {}
        # The ended stand-ins, each with the time of its end, oldest first.
        self._former = BoundedMap[Key, tuple[Instance, float]](MAX_FORMER)
        self.restored()

    def __bool__(self) -> bool:
        return bool(self._present or self._former)

    def called_at(self, key: Key, took_ms: float) -> Instance | None:
        """Return the stand-in that a call to this address may have reached."""
        if (present := self._present.get(key)) is not None:
            return present
        former, ended_s = self._former.get(key, (None, -math.inf))
        began_s = self._clock.now_s() - REPORTED_WITHIN_S - took_ms / 1_000
        return former if began_s < ended_s else None

    def restored(self) -> None:
        failovers = filter(
            None, map(self._catalog.failovers.get, self._catalog.failovers.entries)
        )
        self.changed([*self._present, *(k for one in failovers for k in one.addresses)])

    def changed(self, keys: list[Key]) -> None:
        if not self._present and not self._catalog.failovers.entries:
            # This shortcut for the usual case matters, as this method runs for each
            # registration.
            return
        for key in keys:
            failover = self._catalog.failovers.get(key[0])
            shown = self._catalog.shown(key) if failover else None
            if shown is not None and shown.registration.datacenter:
                self._present[key] = shown
                self._former.pop(key, None)
            elif key in self._present:
                self._former.put(key, (self._present.pop(key), self._clock.now_s()))
