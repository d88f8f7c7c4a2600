"""The bounds of keys and sessions. They decide outcomes, so they are not settings."""

from dataclasses import dataclass

KIB = 1024
MIB = 1024 * KIB

# The proposer checks these three.
MAX_KEY_BYTES = KIB
MAX_VALUE_BYTES = 512 * KIB
MAX_OPERATIONS = 128
# The JSON of a transaction. A body of this size cannot hold a value that is too large.
MAX_TRANSACTION_BYTES = 512 * KIB

# A shorter lock-delay counts as none. Patroni asks for 1 ms, and its successor would be
# refused while the leader still removes the delay.
NO_DELAY_UP_TO_S = 0.01


@dataclass(frozen=True, slots=True)
class KeyLimits:
    """The bounds of one store. Tests use smaller bounds."""

    keys: int = 500_000
    # Keys, values, the stamps of folders and the keys of lock-delays together.
    size_bytes: int = 512 * MIB
    # The overhead that each key in a lock-delay counts, even if the key is deleted.
    delayed_key_bytes: int = 100
    # Ended sessions count until their lock-delay is over.
    sessions: int = 100_000
    keys_per_session: int = 1_000
    # The most keys that one command may read or delete by operations on trees.
    touched_keys: int = 10_000
    # Locks still change hands in a full store. A transaction may use this reserve if it
    # adds only keys that it locks, and at most ``small_growth_bytes``.
    reserve_keys: int = 10_000
    reserve_bytes: int = 16 * MIB
    small_growth_bytes: int = 4 * KIB

    @property
    def reserve_pct(self) -> int:
        """The reserve for locks as a share of the limits, rounded up."""
        of_keys = -(-100 * self.reserve_keys // self.keys)
        return max(of_keys, -(-100 * self.reserve_bytes // self.size_bytes))

    def in_room(self, room_pct: int) -> tuple[int, int]:
        """Return ``keys`` and ``size_bytes`` for a replica with room for this share."""
        return self.keys * room_pct // 100, self.size_bytes * room_pct // 100


KEY_LIMITS = KeyLimits()
