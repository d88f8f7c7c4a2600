"""Helps error messages and advice to mention upgrades only where they matter.

A message may mention older versions, or advise finalizing an upgrade, only if the
cluster has an older replica, or is waiting for `registry upgrade finalize`.
"""

from registry.errors import MembersUnknown, NotReplicated, UpgradePending

# The schema that a new cluster writes until its members have agreed on one.
NONE_YET = 1
_SCHEMA_OF_0_5 = 13


def is_before_0_5(understood: int | None) -> bool:
    """True if a replica's newest schema predates 0.5.0. False if it is unknown."""
    return understood is not None and understood < _SCHEMA_OF_0_5


def feature_is_off(written: int, advice_to_finalize: str) -> NotReplicated:
    """Return the error for a feature that the cluster's current schema lacks."""
    if written > NONE_YET:
        return UpgradePending(advice_to_finalize)
    return MembersUnknown(
        "this works once all members of this new cluster have started"
    )
