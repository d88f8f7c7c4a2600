"""The clusters of a service: one for all of it, and one for each subset of its routes.

    shop            all instances
    shop/0          the subset of the policy's first route
    shop/1.0        the first share in the split of its second route

A name that the policy no longer has stands for all instances. So a client that still
has the former routes goes on calling until it has the new ones. Pure.
"""

import re
from collections.abc import Iterator

from registry.catalog import limits
from registry.catalog.policy import Policy, Route, Subset, attribute_name

_CLUSTER = re.compile(rf"{limits.NAME_PATTERN}(?:/\d\d?(?:\.\d\d?)?)?", re.ASCII)
# gRPC cannot match binary headers.
_HEADER = re.compile(r"header\.[a-z0-9!#$%&'*+.^_`|~-]+(?<!-bin)")


def is_cluster_name(name: str) -> bool:
    """Return True if a service or one of its subsets can have this name."""
    return _CLUSTER.fullmatch(name) is not None


def is_subset(cluster: str) -> bool:
    """Return False for the cluster of a whole service."""
    return "/" in cluster


def service_in(cluster: str) -> str:
    """Return the service in the name of a cluster."""
    return cluster.partition("/")[0]


def usable_routes(service: str, policy: Policy) -> Iterator[tuple[Route, list[str]]]:
    """Yield the routes that match by headers alone, each with its clusters.

    A proxy knows no other attributes of a call, so the other routes never match.
    """
    for number, route in enumerate(policy.routes):
        if all(_HEADER.fullmatch(attribute_name(name)) for name in route.match):
            name = f"{service}/{number}"
            shares = [f"{name}.{share}" for share in range(len(route.split))]
            yield route, shares or [name]


def subsets_of(cluster: str, policy: Policy) -> list[Subset | None]:
    """Return a cluster's subset, then those that replace it while it is empty.

    None stands for all instances.
    """
    for route, clusters in usable_routes(service_in(cluster), policy):
        if cluster in clusters:
            if not route.split:
                return [route.subset]
            subsets: list[Subset | None] = [share.subset for share in route.split]
            own = subsets.pop(clusters.index(cluster))
            return [own, *subsets]
    return [None]
