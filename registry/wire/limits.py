"""The response about the limits that all clients share."""

from typing import Literal

from msgspec import Struct

from registry.wire.reading import Essential

# What kind of thing ``filler`` names. Empty if nothing is known to fill the limit.
FillerKind = Literal[
    "", "services", "machines", "policies", "keys", "sessions", "locks", "syncs",
    "address",
]  # fmt: skip
# A name suggests a leak if it accounts for at least this share of the growth in a
# limit's use. If the growth is not known, the name's share of the total use is compared
# instead.
LEAK_SHARE = 0.25


class LimitUse(Struct, frozen=True, gc=False):
    """How full one limit is. Because of a reserve, `used` can exceed `maximum`.

    Once 80 % of the limit is used, `filler` says what fills it: a name, or a prefix
    that ends with `*`. For sessions, `filler` is their `Name`, or else their node.
    `filler` is never a token's name. `filler_share` is the filler's estimated share of
    `used`.

    For a limit on the replicated state, the filler is the name that dominates the
    latest growth, or else the name that uses the most. `growth_share` is the filler's
    share of that growth. For a limit of one replica, the filler is the name that uses
    the most, and `growth_share` is null.
    """

    limit: Essential[str]
    used: Essential[int]
    maximum: Essential[int]
    filler_kind: FillerKind = ""
    filler: str = ""
    filler_share: float = 0.0
    growth_share: float | None = None

    @property
    def looks_like_leak(self) -> bool:
        """True if ``filler`` has a large enough share to suggest a leak."""
        share = self.filler_share if self.growth_share is None else self.growth_share
        return share >= LEAK_SHARE
