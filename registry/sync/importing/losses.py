"""Explains why a copy that this registry accepted is missing, and what to do."""

from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.rules import rules_of
from registry.wire.cluster import Upgrade

GONE = "gone"

_UPGRADE = "upgrade all replicas, run `registry upgrade finalize`, and import again"
HIDDEN = f"this registry lists only one id at an address: {_UPGRADE}"
_TOO_MANY = "this registry keeps only the newest ids at an address"


def can_separate(upgrade: Upgrade) -> bool:
    """True if the registry can hold several instances that share an address."""
    rules = rules_of(upgrade.written)
    return rules.separate_instances and rules.address_sharing


def is_loss(cause: str, *, is_shared: bool) -> bool:
    """True if a copy has ended by accident, because other copies pushed it out.

    False if an operator or a new service has ended it. ``cause`` is this registry's
    reason for the end. ``is_shared`` is True if the source lists another service at the
    copy's address, so that the copy of that service may have replaced this one.
    """
    return kind_of(cause) is CauseKind.DISPLACED or (
        is_shared and kind_of(cause) is CauseKind.REPLACED
    )


def explained(cause: str, *, separates: bool) -> str:
    """Return the note for a lost copy.

    ``cause`` is why the copy ended in this registry, or empty if that is unknown.
    """
    if kind_of(cause) is CauseKind.DISPLACED:
        remedy = "deregister unused ids at the source" if separates else _UPGRADE
        return f"{_TOO_MANY}: {remedy}"
    if kind_of(cause) is CauseKind.REPLACED:
        remedy = "import again" if separates else _UPGRADE
        return f"{cause}, as addresses are exclusive here: {remedy}"
    if cause:
        return f"it was accepted, but has ended here: {cause}"
    return (
        "it was accepted, but is not here: if another instance has the same id, give"
        " each its own. `registry why` shows the history of the service"
    )
