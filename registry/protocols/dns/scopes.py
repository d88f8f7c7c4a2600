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
    """Yield each way to split a name into its first labels and a final scope.

    Each result is a pair: the labels before the scope, and the datacenter that the
    scope names ("" if it names none). For example, ``web.service.west`` gives the
    labels ``web.service`` and the datacenter ``west``.

    A datacenter may have any name, so one DNS name can have several such splits. The
    split with the shortest scope comes first. If the whole name is just the end of a
    scope, as in ``ap.west.dc``, there are no labels before the scope.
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
