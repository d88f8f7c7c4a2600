"""Reads the labels by which Consul's names say where to look. Pure.

They stand last before the zone, in one of these forms:

    DC
    default.DC                          a namespace and a datacenter
    [default.ns][.default.ap][.DC.dc]   also a partition; in any order

``DC.peer`` may replace ``DC.dc``, because a link stands for Consul's peering, too. No
namespace or partition exists but the default one.
"""

from collections.abc import Container, Iterator

Labels = tuple[str, ...]

_DEFAULT = "default"
_KINDS = {"ns": "ns", "ap": "ap", "dc": "dc", "peer": "dc"}


def splits(labels: Labels) -> Iterator[tuple[Labels, str]]:
    """Yield what stands before each possible scope, and the scope's datacenter or "".

    A datacenter may have any name, so a name can be split in several ways. The shortest
    scope comes first. Nothing stands before an unfinished one, such as ``ap.west.dc``.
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
    """Remove the longest scope that names one of these datacenters, or none at all."""
    found = labels
    for inner, datacenter in splits(labels):
        if not datacenter or datacenter in datacenters:
            found = inner
    return found
