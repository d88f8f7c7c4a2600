"""The response about the limits that all clients share."""

from typing import Literal

from msgspec import Struct

from registry.wire.reading import Essential

# A limit's ``filler`` is the name that uses up that limit. This says what kind of name
# it is, such as a service's or a key's. Empty if no filler is known.
FillerKind = Literal[
    "", "services", "machines", "policies", "keys", "sessions", "locks", "syncs",
    "address",
]  # fmt: skip
# We suspect a leak if one name causes at least this share of the recent growth in a
# limit's use. If that growth is not known, we suspect a leak if the name has at least
# this share of the total use.
LEAK_SHARE = 0.25


class LimitUse(Struct, frozen=True, gc=False):
    """How full one limit is, and what uses it up.

    `used` can exceed `maximum`, because a full limit still has a reserve for those who
    use little of it.

    Once 80 % of the limit is used, `filler` says what fills it: a name, or a prefix
    that ends with `*`. For sessions, it is their `Name`, or else their node. It is
    never a token's name. `filler_share` estimates how much of `used` belongs to the
    filler.

    How the filler is chosen depends on the limit:

    - If the limit applies to the replicated state, the filler is the name with the
      largest share of the latest growth, if that share is at least a quarter. Otherwise
      it is the name that uses the most. `growth_share` is the filler's share of that
      growth.
    - If the limit applies to one replica, the filler is the name that uses the most,
      and `growth_share` is null.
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
        """True if ``filler`` uses so much of the limit that it may be a leak.

        This compares LEAK_SHARE with the filler's share of the recent growth, or with
        its share of the total use if the growth is not known.
        """
        share = self.filler_share if self.growth_share is None else self.growth_share
        return share >= LEAK_SHARE
