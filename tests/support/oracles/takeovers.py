"""No registration takes over a name that reaches a service beyond its token's rights.

The judge compares all registrations with each other, and knows no index of the catalog.
"""

from fnmatch import fnmatchcase

from registry.model import Registration
from registry.state.catalog.commands import AnyCommand, Register
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.state import State


def reached_by(registration: Registration) -> set[str]:
    """Return the names that reach it: as ``any NAME`` and ``dns NAME``."""
    name, lower = registration.name, registration.name.lower()
    barred = {bar.tag for bar in registration.bars if bar.name == name}
    if not name or "" in barred:
        return set()
    tags = {tag.lower() for tag in registration.tags} - barred
    whole = set() if "DNS" in barred else {f"dns {lower}"}
    return {f"any {lower}", *whole, *(f"dns {tag}.{lower}" for tag in tags)}


class Takeovers:
    """Make one before a command is applied, and ask it afterwards."""

    def __init__(self, state: State, command: AnyCommand) -> None:
        self._state, self._command = state, command
        self._before = [lease.registration for lease in state.leases.values()]
        # A service that has had a name lately may come back to it.
        self._returning = {name for name, _ in state.claims.left}

    def found(self, position: int) -> list[str]:
        command, state = self._command, self._state
        if not isinstance(command, Register) or command.rights is None:
            return []
        if command.datacenter:  # Its own datacenter guards its names.
            return []
        lease = state.leases.get(command.service_id)
        if lease is None or lease.registration.generation != position:
            return []
        new = lease.registration
        if state.rules.schema < SchemaOf.guarded_names:
            return ["a bar before its schema"] if new.bars else []
        own = [r for r in self._before if r.name == new.name]
        gained = reached_by(new).difference(*map(reached_by, own))
        return [
            f"{new.name} takes {name} from {other.name}"
            for other in self._before
            if other.name != new.name and new.name not in self._returning
            if not any(fnmatchcase(other.name, right) for right in command.rights)
            for name in gained & reached_by(other)
            # Among spellings, the name itself decides.
            if name[:3] == "any" or other.name.lower() != new.name.lower()
        ]
