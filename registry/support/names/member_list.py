"""The text by which replicas tell their clients where the members are. Pure.

    request:   X-Registry-Members: 1c9d70e2
    response:  X-Registry-Members: 5f3a9c1e77b0 https://a:8100 https://b:8100

A request has the tag of the text that the client knows, like an ETag. The response has
the header only if the text has changed, so a client follows the members without any
request of its own.
"""

import zlib
from collections.abc import Iterable

MEMBERS_HEADER = "X-Registry-Members"
# With this header, a replica asks a client to prefer another member.
BUSY_HEADER = "X-Registry-Busy"


def member_list(cluster_id: str, urls: Iterable[str]) -> str:
    """Return the text; empty if the cluster has no id yet.

    >>> member_list("5f3a", ["http://b:8100", "", "http://a:8100"])
    '5f3a http://a:8100 http://b:8100'
    """
    usable = (url for url in urls if url and url.isascii() and url.isprintable())
    return cluster_id and " ".join([cluster_id, *sorted(usable)])


def tag_of(text: str) -> str:
    """Return what a client that knows this text sends."""
    return f"{zlib.crc32(text.encode(errors='replace')):08x}"
