"""The outcome of a command: a stable result code, and data for the proposer.

Replicas compare a CRC of their outcomes to detect divergence. The meaning and the
encoding of a code must therefore never change.
"""

from collections.abc import Callable
from enum import IntEnum

import msgspec


class Code(IntEnum):
    """The stable result codes of commands.

    OK and REVIVED are successes. The others are refusals, which changed nothing.
    """

    OK = 0
    INTERNAL_REFUSAL = 1
    UNKNOWN_SERVICE_ID = 2
    SERVICE_ID_TAKEN = 3
    STALE_GENERATION = 4
    RENEWED_SINCE = 5
    UNCHANGED = 6
    TOO_MANY_REGISTRATIONS = 7
    TOO_MANY_SERVICES = 8
    # A success: a heartbeat has brought an expired registration back. The registration
    # has a new generation (the log position at which it was created).
    REVIVED = 9
    TOO_MANY_BYTES = 10
    NOT_DRAINED = 11
    TOO_MANY_DRAINS = 12
    # The breakers have already ejected as many instances as the policy allows.
    EJECTION_LIMIT = 13
    POLICY_CHANGED = 14
    TOO_MANY_POLICIES = 15
    # The registration has no TTL check with this id.
    UNKNOWN_CHECK = 16
    # A command for a sync's copy arrived late, or does not come from the process that
    # currently holds the sync.
    NOT_THE_HOLDER = 17
    # An instance has registered itself at the address of this sync's copy.
    SELF_REGISTERED = 18
    TOO_MANY_SYNCS = 19
    TOO_MANY_EXPECTATIONS = 20

    # Codes 21 to 35 are those of `registry/state/keys/` and `registry/state/locks/`.
    UNKNOWN_KEY = 21
    KEY_EXISTS = 22
    # Compare-and-set failed: the key's last modification is not the expected one.
    KEY_CHANGED = 23
    # Another session holds the key.
    KEY_LOCKED = 24
    # The session that last held the key has ended, and its lock-delay is still running.
    LOCK_DELAYED = 25
    # This session does not hold the key.
    NOT_HELD = 26
    UNKNOWN_SESSION = 27
    # The session belongs to a token with another name.
    FOREIGN_SESSION = 28
    SESSION_ID_TAKEN = 29
    TOO_MANY_KEYS = 30
    TOO_MANY_KEY_BYTES = 31
    TOO_MANY_SESSIONS = 32
    TOO_MANY_HELD_KEYS = 33
    # The key prefixes in a transaction cover too many keys.
    TOO_MANY_TOUCHED = 34
    # The instance that wants to become its service's leader is not listed.
    NOT_LISTED = 35

    # The tokens of this name have changed since the proposer read them.
    TOKEN_CHANGED = 36
    # Another stored token has the same secret or certificate.
    TOKEN_TAKEN = 37
    # A removed secret may have leaked, so it can never be added again.
    TOKEN_REMOVED = 38
    TOO_MANY_TOKENS = 39

    EXPECTATION_CHANGED = 40


class Outcome(
    msgspec.Struct, frozen=True, gc=False, array_like=True, omit_defaults=True
):
    """The result of one command. For a batch, ``items`` has a code for each item.

    Some commands use ``generation`` for a count. For Forget and EndSync, it is the
    number of removed records. For ReserveNames, it is the number of names that could
    not be reserved because of the limit.
    """

    code: Code
    generation: int = 0
    items: tuple[Code, ...] = ()


# The bytes of an outcome are the same on every replica.
encode: Callable[[Outcome], bytes] = msgspec.msgpack.Encoder().encode
decode: Callable[[bytes], Outcome] = msgspec.msgpack.Decoder(Outcome).decode
