"""The commands that change keys and sessions, as they are stored in the log.

They have the form of the catalog's commands, and their types begin with ``keys.``.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import get_args

import msgspec

from registry.state.catalog.commands import Command, decoder_of
from registry.state.catalog.rules import SchemaOf
from registry.state.keys.records import Terms

# An encoded command begins with its msgpack map header, the string "type", and the
# header of that field's value. The command's type follows these seven bytes.
TYPE_OFFSET, TYPE_PREFIX = 7, b"keys."


class Verb(IntEnum):
    """What an operation does. The numbers are a stored format."""

    SET = 1
    # Sets the key only if it was last modified at ``position``. With position 0, it
    # sets the key only if the key is absent.
    SET_IF = 2
    LOCK = 3
    UNLOCK = 4
    DELETE = 5
    DELETE_IF = 6
    DELETE_TREE = 7
    # Deletes keys under a prefix, but only as many as one command may touch. Unlike
    # DELETE_TREE, it does not fail if there are more.
    DELETE_SOME = 8
    GET = 9
    GET_OR_EMPTY = 10
    GET_TREE = 11
    CHECK_POSITION = 12
    CHECK_SESSION = 13
    CHECK_ABSENT = 14


STORING = frozenset((Verb.SET, Verb.SET_IF, Verb.LOCK, Verb.UNLOCK))
WRITING = STORING | {Verb.DELETE, Verb.DELETE_IF, Verb.DELETE_TREE, Verb.DELETE_SOME}
# For these verbs, ``key`` is a prefix.
ON_TREES = frozenset((Verb.DELETE_TREE, Verb.DELETE_SOME, Verb.GET_TREE))


class Operation(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One step of a transaction."""

    verb: Verb
    key: str
    value: bytes = b""
    flags: int = 0
    position: int = 0
    session_id: str = ""

    def __repr__(self) -> str:
        """Leave out the value, which must never reach a log line or an error."""
        return f"Operation({self.verb.name}, {self.key!r})"


class KeyCommand(Command, frozen=True, gc=False, kw_only=True):
    """The base class of the commands for keys and sessions."""

    schema: int = SchemaOf.keys


class Transact(KeyCommand, frozen=True, gc=False, tag="keys.transact", kw_only=True):
    """Carry out all operations or none. Every write of a key is such a command."""

    operations: tuple[Operation, ...]
    # The name of the client's token; see ``Session.may_be_used_by``.
    client: str = ""
    # An id by which the proposer finds this transaction's results. Empty if the
    # proposer does not need them.
    ticket: bytes = b""
    # The transaction may fill the store up to this percentage of its size limits. The
    # replica that proposes the command sets the value according to its memory; see
    # ``KeysMachine.room_pct``.
    room_pct: int = 100


class OpenSession(KeyCommand, frozen=True, gc=False, tag="keys.open", kw_only=True):
    """Begin a session. The proposer chooses the id, since the log has no randomness."""

    session_id: str
    terms: Terms
    at_ms: int
    # If True, the session ends when its machine leaves (see ``NodeSession``). The flag
    # has no effect before schema 13, or on a session that is opened for a named lock.
    ends_with_node: bool = False
    # If True, the command may use the reserve above the limit on sessions; see
    # ``Register.uses_reserve``.
    uses_reserve: bool = False


class RenewSession(KeyCommand, frozen=True, gc=False, tag="keys.renew", kw_only=True):
    """Restart the TTL of a session. No reader sees a change."""

    session_id: str
    client: str = ""


class DestroySession(
    KeyCommand, frozen=True, gc=False, tag="keys.destroy", kw_only=True
):
    """End a session for a client.

    A client may end another client's session only if that session holds keys, and
    ``writable`` covers them all.
    """

    session_id: str
    client: str = ""
    # The keys that the client may write, as exact keys or as prefixes ending in `*`.
    writable: tuple[str, ...] = ()


class ExpireSessions(
    KeyCommand, frozen=True, gc=False, tag="keys.expire", kw_only=True
):
    """A command by which the leader ends sessions and expired lock-delays."""

    # The sessions whose TTL has passed. Each item has the session's id and the last
    # renewal that the leader saw. A session that has been renewed since then does not
    # end.
    silent: tuple[tuple[str, int], ...] = ()
    # Sessions whose check or registration has failed.
    failed: tuple[str, ...] = ()
    # The ids of ended sessions whose lock-delay is over.
    delays: tuple[str, ...] = ()


AnyKeyCommand = Transact | OpenSession | RenewSession | DestroySession | ExpireSessions

# Raises the same errors as the catalog's ``decode``.
decode: Callable[[bytes], AnyKeyCommand] = decoder_of(get_args(AnyKeyCommand))
