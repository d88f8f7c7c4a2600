"""The limits of keys and sessions.

They decide the outcomes of log commands, so they must be the same on every replica, and
are not settings.
"""

from dataclasses import dataclass

KIB = 1024
MIB = 1024 * KIB

# The replica that proposes a command checks these three limits.
MAX_KEY_BYTES = KIB
MAX_VALUE_BYTES = 512 * KIB
MAX_OPERATIONS = 128
# The size limit of a transaction's JSON body. It is so low that no value in the body
# can exceed MAX_VALUE_BYTES.
MAX_TRANSACTION_BYTES = 512 * KIB

# When a session ends, the keys that it held cannot be locked again for a while: its
# *lock-delay*. A delay of up to this length is treated as no delay. This is for Patroni
# (a failover manager for PostgreSQL), which asks for 1 ms. Even so short a delay would
# last until a log command ends it, and until then Patroni's next leader would be
# refused the lock.
NO_DELAY_UP_TO_S = 0.01


@dataclass(frozen=True, slots=True)
class KeyLimits:
    """The bounds of one store. Tests use smaller bounds."""

    keys: int = 500_000
    # The limit on the store's total size. It covers the keys and their values, the
    # records of deletes (*stamps*, see ``store``), and the keys that are remembered
    # during a lock-delay.
    size_bytes: int = 512 * MIB
    # During a lock-delay, the store remembers the keys that the ended session held,
    # even keys that are deleted. Each of them counts towards ``size_bytes`` with its
    # length plus this many bytes.
    delayed_key_bytes: int = 100
    # The most sessions. A session that has ended still counts while its keys cannot be
    # locked again (its lock-delay).
    sessions: int = 100_000
    keys_per_session: int = 1_000
    # The most keys that one command may read or delete through prefix operations.
    touched_keys: int = 10_000
    # A reserve above the limits, so that locks can still change hands in a full store.
    # A transaction may use the reserve if it locks every key that it adds, and adds at
    # most ``small_growth_bytes``.
    reserve_keys: int = 10_000
    reserve_bytes: int = 16 * MIB
    small_growth_bytes: int = 4 * KIB

    @property
    def reserve_pct(self) -> int:
        """By what percentage the reserve for locks raises the limits, rounded up.

        This is the larger of two ratios: ``reserve_keys`` to ``keys``, and
        ``reserve_bytes`` to ``size_bytes``.
        """
        of_keys = -(-100 * self.reserve_keys // self.keys)
        return max(of_keys, -(-100 * self.reserve_bytes // self.size_bytes))

    def in_room(self, room_pct: int) -> tuple[int, int]:
        """Return the limits ``keys`` and ``size_bytes``, scaled to ``room_pct``."""
        return self.keys * room_pct // 100, self.size_bytes * room_pct // 100


KEY_LIMITS = KeyLimits()
