"""Why this registry lacks a copy that it has accepted, and what the user can do."""

import msgspec

from registry.catalog.cause_texts import DISPLACED, REPLACED

# From this schema on, each id of Consul or Eureka is an instance of its own, and a
# registration can opt out of exclusive addresses.
SEPARATE_INSTANCES = 9
GONE = "gone"

_UPGRADE = "upgrade all replicas, run `registry upgrade finalize`, and import again"
HIDDEN = f"this registry lists only one id at an address: {_UPGRADE}"
_TOO_MANY = "this registry keeps only the newest ids at an address"


class Upgrade(msgspec.Struct):
    """The answer to ``GET /upgrade``."""

    written: int = 0

    @property
    def separates(self) -> bool:
        """True if the registry can hold all instances at one address."""
        return self.written >= SEPARATE_INSTANCES


def is_loss(cause: str, *, is_shared: bool) -> bool:
    """True if other copies have ended a copy, and not an operator or a new service.

    ``is_shared``: the source lists another service at the copy's address.
    """
    return cause == DISPLACED or (is_shared and cause.startswith(REPLACED))


def explained(cause: str, *, separates: bool) -> str:
    """Return the note on a lost copy; ``cause`` is that of its end here, if known."""
    if cause == DISPLACED:
        remedy = "deregister unused ids at the source" if separates else _UPGRADE
        return f"{_TOO_MANY}: {remedy}"
    if cause.startswith(REPLACED):
        remedy = "import again" if separates else _UPGRADE
        return f"{cause}, as addresses are exclusive here: {remedy}"
    if cause:
        return f"it was accepted, but has ended here: {cause}"
    return (
        "it was accepted, but is not here: if another instance has the same id, give"
        " each its own. `registry why` shows the history of the service"
    )
