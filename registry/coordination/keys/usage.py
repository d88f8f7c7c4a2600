"""Measures how full the key-value store is: for metrics, `/cluster` and the doctor."""

from registry.state.keys.machine import KeysListener, KeysMachine
from registry.state.keys.records import Session
from registry.wire.cluster import KeyUsage


class KeyMeter(KeysListener):
    """Reports how many keys, bytes and sessions the key-value store holds.

    It keeps its own list of the sessions that never expire, so that they can be found
    without scanning all sessions.
    """

    def __init__(self, keys: KeysMachine) -> None:
        self._keys = keys
        # The ids of the sessions that never expire, oldest first.
        self._endless: dict[str, None] = {}
        self.keys_restored()
        keys.listen(self)

    def keys_restored(self) -> None:
        sessions = self._keys.store.sessions.values()
        self._endless = {one.id: None for one in sessions if not one.can_end}

    def sessions_changed(self, session_ids: list[str]) -> None:
        for session_id in session_ids:
            session = self._keys.store.sessions.get(session_id)
            if session is None or session.can_end:
                self._endless.pop(session_id, None)
            else:
                self._endless[session_id] = None

    def endless_sessions(self) -> list[Session]:
        """Return the sessions that never expire, oldest first."""
        return list(map(self._keys.store.sessions.__getitem__, self._endless))

    def usage(self) -> KeyUsage:
        """Return the current totals."""
        store = self._keys.store
        max_keys, max_size_bytes = store.limits.in_room(self._keys.room_pct)
        return KeyUsage(
            keys=len(store.pairs),
            max_keys=max_keys,
            size_bytes=store.size_bytes,
            max_size_bytes=max_size_bytes,
            sessions=len(store.sessions) + len(store.delays),
            max_sessions=store.limits.sessions,
            endless_sessions=len(self._endless),
        )

    def counters(self) -> dict[str, float]:
        """Return the metrics by name."""
        usage = self.usage()
        return {
            "registry_keys": usage.keys,
            "registry_keys_limit": usage.max_keys,
            "registry_keys_bytes": usage.size_bytes,
            "registry_keys_limit_bytes": usage.max_size_bytes,
            "registry_sessions": usage.sessions,
            "registry_sessions_limit": usage.max_sessions,
            "registry_sessions_endless": usage.endless_sessions,
        }
