"""The HTTP header in which replicas send the members' addresses to clients.

    request:   X-Registry-Members: 1c9d70e2
    response:  X-Registry-Members: 5f3a9c1e77b0 https://a:8100 https://b:8100

A request carries a hash of the client's current member list. The hash works like an
ETag. The response has the header only if the list has changed. So a client keeps track
of the members without any extra request.
"""

import zlib
from collections.abc import Iterable

MEMBERS_HEADER = "X-Registry-Members"
# With this header, a replica asks a client to prefer another member.
BUSY_HEADER = "X-Registry-Busy"


def member_list(cluster_id: str, urls: Iterable[str]) -> str:
    """Return the header's value, or '' if the cluster has no id yet.

    >>> member_list("5f3a", ["http://b:8100", "", "http://a:8100"])
    '5f3a http://a:8100 http://b:8100'
    """
    usable = (url for url in urls if url and url.isascii() and url.isprintable())
    return cluster_id and " ".join([cluster_id, *sorted(usable)])


def tag_of(text: str) -> str:
    """Return the hash that a client sends if it has this member list."""
    return f"{zlib.crc32(text.encode(errors='replace')):08x}"
