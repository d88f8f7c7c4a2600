"""What each service was at each index, and which replicas saw it.

The first replica to apply a change defines it. A client that was told up to an index
may know a service as it was then or later, whole, and never as it was before.
"""

from bisect import bisect_right, insort

from registry.state.catalog.commands import Key
from registry.state.catalog.machine import Listener
from registry.state.catalog.views import Catalog
from tests.programs.simulation.judge import Judge
from tests.support.oracles.event_picture import EventPicture

# All instances of a service, each as a reader sees it.
Facts = frozenset[tuple[object, ...]]
NOTHING: Facts = frozenset()


def facts_of(catalog: Catalog, name: str) -> Facts:
    """Return a service as this replica has it."""
    view = catalog.service(name)
    if view is None:
        return NOTHING
    listed = set(map(id, view.listed))
    return frozenset(
        (
            instance.registration.host,
            instance.registration.port,
            instance.registration.generation,
            instance.status.value,
            instance.cause,
            id(instance) in listed,
        )
        for instance in view.instances
    )


class WatchTruth:
    """Hears of every change on every replica."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge
        self._indices: dict[str, list[int]] = {}
        self._facts: dict[tuple[str, int], Facts] = {}

    def changed(self, catalog: Catalog, keys: list[Key]) -> None:
        """Note what these instances' services are now."""
        index = catalog.index
        for name in {key[0]: None for key in keys}:
            facts = facts_of(catalog, name)
            if (name, index) not in self._facts:
                insort(self._indices.setdefault(name, []), index)
            known = self._facts.setdefault((name, index), facts)
            if known != facts:
                self._judge.violated(f"{name} differs between replicas at {index}")

    def accepts(self, name: str, index: int, facts: Facts) -> bool:
        """Whether a service was like this at an index, or later."""
        indices = self._indices.get(name, [])
        first = bisect_right(indices, index) - 1
        if first < 0 and facts == NOTHING:
            return True
        later = indices[max(0, first) :]
        return any(self._facts[name, at] == facts for at in later)


class TruthEar(Listener):
    """Implements ``Listener`` for one replica."""

    def __init__(self, truth: WatchTruth, catalog: Catalog) -> None:
        self._truth = truth
        self._catalog = catalog

    def changed(self, keys: list[Key]) -> None:
        """See Listener."""
        self._truth.changed(self._catalog, keys)

    def restored(self) -> None:
        """Another replica has applied the entries of the snapshot."""


class JudgedPicture(EventPicture):
    """What one client knows; each time that it is told more, it is compared."""

    def __init__(self, names: tuple[str, ...], truth: WatchTruth, judge: Judge) -> None:
        super().__init__(wants_policies=True)
        self._names = names
        self._truth = truth
        self._judge = judge

    def facts(self, name: str) -> Facts:
        """Return a service as the client knows it."""
        return frozenset(
            (host, port, *(i[field] for field in SEEN))
            for (service, host, port), i in self.instances.items()
            if service == name
        )

    def end_block(self, last_id: str) -> None:
        """Take a block, and look whether it is true."""
        self._judge.counts["watched blocks"] += 1
        if int(last_id.rpartition("-")[2]) < self.index:
            self._judge.violated(f"a client goes back from {self.last_id} to {last_id}")
            return
        super().end_block(last_id)
        for name in self._names:
            if not self._truth.accepts(name, self.index, self.facts(name)):
                self._judge.violated(
                    f"at {last_id} a client takes {name} for {self.facts(name)}"
                )


SEEN = ("generation", "status", "cause", "listed")
