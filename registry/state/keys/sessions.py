"""Applies the commands for sessions.

    open --> renewed, any number of times --> ended --(lock-delay)--> forgotten

When a session ends, its keys are released or deleted. No session can lock those keys
until the leader has ended the lock-delay. That gives the former holder time to notice
that it has lost its locks.
"""

from msgspec.structs import replace

from registry.state.catalog.limits import with_reserve
from registry.state.catalog.outcomes import Code
from registry.state.catalog.rules import SchemaRules
from registry.state.keys.commands import (
    DestroySession,
    ExpireSessions,
    OpenSession,
    RenewSession,
)
from registry.state.keys.limits import NO_DELAY_UP_TO_S
from registry.state.keys.records import LockDelay, NodeSession, Session
from registry.state.keys.store import Store
from registry.support.names.prefix_patterns import matches


def open_session(
    store: Store, position: int, command: OpenSession, rules: SchemaRules
) -> Code:
    """Begin a session."""
    session_id = command.session_id
    if session_id in store.sessions or session_id in store.delays:
        return Code.SESSION_ID_TAKEN
    most = with_reserve(store.limits.sessions, command.uses_reserve and rules.reserves)
    if len(store.sessions) + len(store.delays) >= most:
        return Code.TOO_MANY_SESSIONS
    is_bound = command.ends_with_node and rules.sessions_end_with_machine
    kind = NodeSession if is_bound else Session
    store.open(
        kind(session_id, command.terms.shared(), position, position, command.at_ms)
    )
    return Code.OK


def renew(store: Store, position: int, command: RenewSession) -> Code:
    """Restart the TTL of a session. An ended session never comes back."""
    if (session := store.sessions.get(command.session_id)) is None:
        return Code.UNKNOWN_SESSION
    if not session.may_be_used_by(command.client):
        return Code.FOREIGN_SESSION
    store.sessions[session.id] = replace(session, renewed_at=position)
    return Code.OK


def destroy(store: Store, position: int, command: DestroySession) -> Code:
    """End a session for a client."""
    if (session := store.sessions.get(command.session_id)) is None:
        return Code.UNCHANGED
    if not may_destroy(store, session, command.client, command.writable):
        return Code.FOREIGN_SESSION
    _end(store, position, session)
    return Code.OK


def may_destroy(
    store: Store, session: Session, client: str, writable: tuple[str, ...]
) -> bool:
    """True if a client may end a session; see ``DestroySession``."""
    if session.may_be_used_by(client):
        return True
    held = store.held.get(session.id, ())
    return bool(held) and all(matches(writable, key) for key in held)


def expire(store: Store, position: int, command: ExpireSessions) -> Code:
    """End the sessions and lock-delays that the leader has found expired.

    The store may have changed since the leader sent the command. Sessions and
    lock-delays that have ended meanwhile are skipped. So is a session whose TTL had
    passed, but that has been renewed since.
    """
    for session_id, renewed_at in command.silent:
        session = store.sessions.get(session_id)
        if session is not None and session.renewed_at == renewed_at:
            _end(store, position, session)
    for session_id in command.failed:
        if (session := store.sessions.get(session_id)) is not None:
            _end(store, position, session)
    for session_id in command.delays:
        store.end_delay(session_id)
    return Code.OK


def _end(store: Store, position: int, session: Session) -> None:
    keys, terms = tuple(sorted(store.held.get(session.id, ()))), session.terms
    if terms.deletes_keys:
        store.delete(keys, position)
    else:
        for key in keys:
            store.put(replace(store.pairs[key], session_id="", modified_at=position))
    if keys and terms.lock_delay_s > NO_DELAY_UP_TO_S:
        store.load_delay(LockDelay(session.id, position, terms.lock_delay_s, keys))
    store.close(session.id, position)
