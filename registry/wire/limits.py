"""The answer about the limits that all clients share."""

from typing import Literal

from msgspec import Struct

from registry.wire.reading import Essential

# What a filler's text names. It is empty if nothing is known to fill the limit.
FillerKind = Literal[
    "", "services", "machines", "policies", "keys", "sessions", "locks", "syncs",
    "address",
]  # fmt: skip


class LimitUse(Struct, frozen=True, gc=False):
    """How full one limit is. `used` can exceed `maximum` by the reserve.

    From 80 % on, `filler` is what takes the most: a name, or a prefix that ends with
    `*`. For sessions it is their `Name`, or else their node. It is never a token's
    name. `filler_share` is its estimated share of `used`.
    """

    limit: Essential[str]
    used: Essential[int]
    maximum: Essential[int]
    filler_kind: FillerKind = ""
    filler: str = ""
    filler_share: float = 0.0
