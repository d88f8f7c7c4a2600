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

# A lock-delay up to this long is treated as no delay. Patroni asks for 1 ms. Ending a
# delay takes a log command, so Patroni's next leader would be refused the lock until
# that command was applied.
NO_DELAY_UP_TO_S = 0.01


@dataclass(frozen=True, slots=True)
class KeyLimits:
    """The bounds of one store. Tests use smaller bounds."""

    keys: int = 500_000
    # The limit on the total size of all keys, values, folder stamps (see ``store``),
    # and keys in lock-delays.
    size_bytes: int = 512 * MIB
    # The overhead that is charged for each key in a lock-delay, even if the key is
    # deleted.
    delayed_key_bytes: int = 100
    # Ended sessions count towards this limit until their lock-delay is over.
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
        """The reserve for locks as a percentage of the limits, rounded up."""
        of_keys = -(-100 * self.reserve_keys // self.keys)
        return max(of_keys, -(-100 * self.reserve_bytes // self.size_bytes))

    def in_room(self, room_pct: int) -> tuple[int, int]:
        """Return the limits ``keys`` and ``size_bytes``, scaled to ``room_pct``."""
        return self.keys * room_pct // 100, self.size_bytes * room_pct // 100


KEY_LIMITS = KeyLimits()
