"""Gives commands on keys to the real state machine, one in each log entry."""

import msgspec

from bench.fakes.catalog import AgreedMachine
from registry.state.catalog import outcomes
from registry.state.catalog.outcomes import Code
from registry.state.keys.commands import (
    AnyKeyCommand,
    DestroySession,
    OpenSession,
    Operation,
    Transact,
    Verb,
)
from registry.state.keys.limits import KEY_LIMITS, KeyLimits
from registry.state.keys.records import Terms
from registry.state.keys.store import Store


class KeyDriver:
    """``position`` is that of the last command."""

    def __init__(self, limits: KeyLimits = KEY_LIMITS) -> None:
        self.machine = AgreedMachine(key_limits=limits)
        self.position = 0

    @property
    def store(self) -> Store:
        """The present store."""
        return self.machine.keys.store

    def apply(self, command: AnyKeyCommand) -> Code:
        """Apply an entry with this command."""
        self.position += 256
        answered: list[bytes] = []
        self.machine.apply_all(
            self.position, [msgspec.msgpack.encode(command)], answered
        )
        self.machine.applied(self.position >> 8)
        return outcomes.decode(answered[0]).code

    def write(self, verb: Verb, *keys: str, value: bytes = b"", by: str = "") -> Code:
        """Do the same to each key, in one transaction. ``by`` is a session."""
        operations = [Operation(verb, key, value, session_id=by) for key in keys]
        return self.apply(Transact(operations=tuple(operations)))

    def open(self, session_id: str, terms: Terms | None = None) -> Code:
        """Begin a session."""
        terms = terms or Terms()
        return self.apply(OpenSession(session_id=session_id, terms=terms, at_ms=0))

    def destroy(self, session_id: str) -> Code:
        """End a session."""
        return self.apply(DestroySession(session_id=session_id))

    def chunks(self) -> list[bytes]:
        """Return a snapshot."""
        return list(self.machine.snapshot())

    def restore(self, chunks: list[bytes]) -> None:
        """Take a snapshot in."""
        list(self.machine.restore(iter(chunks)))
