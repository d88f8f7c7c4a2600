"""Decides which namespace is listed under each service name. Does no I/O.

1. A name belongs to the namespace for which the registry has reserved it.
2. An unreserved name goes to the namespace that its existing copies come from. Failing
   that, it goes to the namespace that last had it in this process, or else to the
   namespace of the oldest Service that asks for it. Then the name is reserved.
3. If an operator gives a name to another namespace, the former namespace stays listed
   until the new one has a ready pod. So neither a move nor a typo empties the service.
"""

from collections.abc import Callable, Collection, Mapping
from itertools import islice

from registry.state.catalog import limits
from registry.sync.kubernetes.objects import PREFIX
from registry.sync.kubernetes.pods import service_in
from registry.sync.reserving import Reserved


class Names:
    """The owners of the names, as of the last call of ``decide``."""

    def __init__(self, sync: str, reserved: Reserved) -> None:
        self._sync = sync
        self._reserved = reserved
        # Maps each service name to the namespace that owns it. The map has every name
        # that is in use. A name that is no longer in use stays in the map until the
        # registry has reserved it, so that the name's owner is not forgotten.
        self.owners: dict[str, str] = {}
        # The owners that earlier calls of ``decide`` chose. An owner keeps its name
        # even if the registry has no reservation for that name.
        self._remembered: dict[str, str] = {}
        # For each name that is moving to a new namespace: the former namespace, whose
        # pods are still listed under that name.
        self._former: dict[str, str] = {}
        self._is_moving = False

    def decide(
        self,
        wishes: Mapping[str, Collection[str]],
        is_ready: Callable[[str, str], bool],
    ) -> None:
        """Assign each name to a namespace.

        ``wishes`` maps each name to the namespaces that ask for it, oldest Service
        first. ``is_ready`` returns True if a namespace has a ready pod for a name.
        """
        reserved = self._reserved.owners
        listed = {
            (copy.service_name, service_in(copy.origin)[0])
            for copy in self._reserved.copies
        }
        excess = max(0, len(self._remembered) - limits.MAX_RESERVED_NAMES)
        owners = {name: next(iter(asking)) for name, asking in wishes.items()}
        owners |= islice(self._remembered.items(), excess, None)
        owners |= sorted(listed)
        self.owners = {name: reserved.get(name, one) for name, one in owners.items()}
        self._remembered = {
            name: owner
            for name, owner in self.owners.items()
            if name not in reserved or owner in wishes.get(name, ())
        }
        lost = sorted(pair for pair in listed if pair[1] != self.owners[pair[0]])
        self._former = {n: one for n, one in lost if not is_ready(n, self.owners[n])}
        self._is_moving = bool(lost)

    def is_listed(self, name: str, namespace: str) -> bool:
        """True if this namespace's pods should be listed under the service name."""
        return namespace == (self._former.get(name) or self.owners.get(name))

    def moved(self) -> set[str]:
        """Return the origins of copies whose name now has another owner."""
        return {
            copy.origin
            for copy in (self._reserved.copies if self._is_moving else ())
            if not self.is_listed(copy.service_name, service_in(copy.origin)[0])
        }

    def problem(self, name: str, namespace: str) -> str:
        """Return why this namespace cannot use the name, or '' if it can."""
        owner = self.owners[name]
        if owner == namespace:
            return ""
        command = f"`registry sync release {self._sync} {name} --to {namespace}`"
        if not self._reserved.is_possible:
            command = f"`registry upgrade finalize`, and then {command}"
        if self.is_listed(name, namespace):
            return (
                f"the name {name} was given to the namespace {owner}, and moves when"
                f" that has a ready pod. To take it back, run {command}"
            )
        return (
            f"the name {name} belongs to the namespace {owner}. To move it here, run"
            f" {command}. Or choose another name with the annotation {PREFIX}name"
        )
