"""Parses the scope in Consul's DNS names: datacenter, namespace and partition.

The scope's labels come directly before the DNS zone, in one of these forms:

    DC
    default.DC                          a namespace and a datacenter
    [default.ns][.default.ap][.DC.dc]   also a partition; in any order

``DC.peer`` may replace ``DC.dc``, because our links to other datacenters also take the
place of Consul's cluster peering. The only namespace and the only partition are
``default``.
"""

from collections.abc import Container, Iterator

Labels = tuple[str, ...]

_DEFAULT = "default"
_KINDS = {"ns": "ns", "ap": "ap", "dc": "dc", "peer": "dc"}


def splits(labels: Labels) -> Iterator[tuple[Labels, str]]:
    """Yield each possible split as (labels before the scope, datacenter or "").

    A datacenter may have any name, so a name can be split in several ways. The shortest
    scope comes first. For a name that is only the end of a scope, such as
    ``ap.west.dc``, the labels before the scope are empty.
    """
    if labels:
        yield labels[:-1], labels[-1]
    if labels[-2:-1] == (_DEFAULT,):
        yield labels[:-2], labels[-1]
    said: dict[str, str] = {}
    while labels and (kind := _KINDS.get(labels[-1])) and kind not in said:
        if len(labels) > 1:
            said[kind] = labels[-2]
            if kind != "dc" and said[kind] != _DEFAULT:
                return
        labels = labels[:-2]
        yield labels, said.get("dc", "")


def without_scope(labels: Labels, datacenters: Container[str]) -> Labels:
    """Remove the longest valid scope from the end of a name's labels.

    A scope is valid if it names no datacenter, or one that is in ``datacenters``.
    """
    found = labels
    for inner, datacenter in splits(labels):
        if not datacenter or datacenter in datacenters:
            found = inner
    return found
