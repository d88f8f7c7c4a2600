"""The responses about what fills the shared limits, and about purging it."""

from typing import Literal

from msgspec import Struct

from registry.wire.limits import LimitUse
from registry.wire.reading import Essential

PurgeKind = Literal[
    "services", "machines", "policies", "expectations", "drains", "keys", "sessions",
    "locks",
]  # fmt: skip


class Limits(Struct):
    """The limits at one replica. `filler` is empty if the reader may not see it."""

    limits: Essential[list[LimitUse]]


class Examples(Struct):
    """A number of things, and the names of the first few."""

    count: Essential[int]
    examples: Essential[list[str]]


class PurgePreview(Struct):
    """What a purge with this `index` would remove: the `selected` entries.

    The entries in `in_use` also match, but are selected only with `force`. `unnumbered`
    has those selected entries whose names have no number after the prefix. `services`
    has the services that would lose an entry, and `called` has the ones among them that
    have had a caller lately.
    """

    index: Essential[int]
    selected: Essential[Examples]
    in_use: Essential[Examples]
    unnumbered: Essential[Examples]
    services: Essential[Examples]
    called: Essential[Examples]


class Purged(Struct):
    """The result of one purge request. If `more` is true, repeat the request."""

    removed: Essential[int]
    more: Essential[bool]
