"""The responses for finding and removing a leak.

All clients share some limits, such as the number of keys. These responses show what is
using up such a limit, and what a purge of those entries removes.
"""

from typing import Literal

from msgspec import Struct

from registry.wire.limits import LimitUse
from registry.wire.reading import Essential

PurgeKind = Literal[
    "services", "machines", "policies", "expectations", "drains", "keys", "sessions",
    "locks",
]  # fmt: skip


class Limits(Struct):
    """How full each shared limit is, at the replica that answers.

    A limit's `filler` names what uses up that limit. It is empty if the client may not
    see that name.
    """

    limits: Essential[list[LimitUse]]


class Examples(Struct):
    """A number of things, and the names of the first few."""

    count: Essential[int]
    examples: Essential[list[str]]


class PurgePreview(Struct):
    """A preview of the entries that a purge would remove.

    - `index` is the value to pass to the purge, so that it keeps entries that are newer
      than this preview.
    - `selected` has the entries that would be removed.
    - `in_use` has the matching entries that are still in use. They are selected only
      with `force`.
    - `unnumbered` has the selected entries whose names have no number after the prefix.
    - `services` has the services that would lose an entry.
    - `called` has those of these services that have had a caller lately.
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
