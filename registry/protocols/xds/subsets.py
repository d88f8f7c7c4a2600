"""A service's xDS clusters: one for all instances, and one per subset in its routes.

    shop                all instances
    shop/0              the subset of the policy's first route
    shop/1.0            the first share in the split of its second route
    shop/1.0/v2,v1,*    the same by its stable name: v2, or else v1, or else any version
    shop/0/+websocket   the same instances as shop/0, for a sticky gateway's WebSockets

Names such as ``shop/0`` are *positional*. A client gets its routes and its endpoints at
different moments, possibly from different replicas. If the policy changes in between, a
positional name can mean one subset in the routes and another in the endpoints, and
calls go to the wrong instances. A *stable* name spells out its subsets, so it means the
same to every replica under every policy. It still begins with the positional name,
which identifies the cluster in Envoy's statistics.
"""

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterator
from contextlib import suppress
from itertools import compress
from urllib.parse import quote, unquote

import msgspec

from registry.state.catalog import limits
from registry.state.catalog.policies.policy import (
    Policy,
    Route,
    Share,
    Subset,
    attribute_name,
)
from registry.state.catalog.policies.subsets import subsets_of
from registry.support.names.remote_names import SUFFIX_PATTERN

# A subset whose stable name would be longer than this keeps its positional name.
MAX_CLUSTER_CHARS = 1_024
# The suffix of a cluster's separate copy for WebSockets; see
# ``clusters.for_websockets``.
WEBSOCKET = "/+websocket"

_ALL = Subset()
# Matches one subset in a stable name. It allows only characters that need no escaping
# in JSON, because gRPC's C core puts cluster names into JSON unescaped.
_WORD = r"(?:\*|[\w.~%-]+|=[\w=-]+)"
_CLUSTER = re.compile(
    rf"{limits.NAME_PATTERN}{SUFFIX_PATTERN}"
    rf"(?:/\d\d?(?:\.\d\d?)?(?:/{_WORD}(?:,{_WORD}){{0,15}})?)?",
    re.ASCII,
)
# Matches the route conditions that xDS can express. Binary headers (`-bin`) are
# excluded, because gRPC cannot match them.
_HEADER = re.compile(r"header\.[a-z0-9!#$%&'*+.^_`|~-]+(?<!-bin)")


def is_cluster_name(name: str) -> bool:
    """True if this is a valid name for an xDS cluster of a service or of a subset.

    The cluster need not exist.
    """
    name = name.removesuffix(WEBSOCKET)
    return len(name) <= MAX_CLUSTER_CHARS and _CLUSTER.fullmatch(name) is not None


def is_subset(cluster: str) -> bool:
    """Return True if a cluster covers a subset instead of a whole service."""
    return "/" in cluster


def service_in(cluster: str) -> str:
    """Return the service in the name of a cluster."""
    return cluster.partition("/")[0]


def by_position(cluster: str) -> str:
    """Return a cluster's positional name: ``shop/1.0`` for ``shop/1.0/v2,v1``."""
    return "/".join(cluster.split("/")[:2])


def usable_routes(
    service: str, policy: Policy, *, is_stable: bool
) -> Iterator[tuple[Route, list[str]]]:
    """Yield the routes that match by headers alone, each with its clusters.

    Routes that match on other attributes are skipped, because a proxy does not know
    those attributes of a call.
    """
    for number, route in enumerate(policy.routes):
        if all(_HEADER.fullmatch(attribute_name(name)) for name in route.match):
            name = f"{service}/{number}"
            names = [f"{name}.{share}" for share in range(len(route.split))] or [name]
            yield route, _stable_names(names, route) if is_stable else names


def subset_clusters(service: str, policy: Policy, *, is_stable: bool) -> list[str]:
    """Return the names of the clusters that a policy's routes lead to.

    A wildcard subscription must include these clusters.

    A traffic split may give 0 % of the calls to a share. With stable names, such a
    share gets no cluster. With positional names it gets one, because routes in Envoy's
    own configuration file may refer to that cluster.
    """
    clusters: list[str] = []
    for route, names in usable_routes(service, policy, is_stable=is_stable):
        is_used = [share.pct > 0 or not is_stable for share in route.split] or [True]
        clusters += compress(names, is_used)
    return clusters


def share_in_policy(cluster: str, policy: Policy) -> tuple[Route, int] | None:
    """Find the route of a policy that a cluster belongs to.

    Return the route, and the cluster's position in the route's traffic split. Return
    None if the policy has no such cluster.
    """
    position = by_position(cluster)
    for route, names in usable_routes(service_in(cluster), policy, is_stable=False):
        if position in names and cluster in (position, *_stable_names(names, route)):
            return route, names.index(position)
    return None


def share_in_name(cluster: str) -> tuple[Route, int]:
    """Like ``share_in_policy``, but build the route from the cluster's name alone.

    That works for a stable name, which lists the route's subsets. For any other name,
    return a route to all instances.
    """
    position = by_position(cluster)
    if cluster == position:
        return Route(), 0
    own, *others = map(_subset, cluster.rpartition("/")[2].split(","))
    share = min(int(position.partition("/")[2].partition(".")[2] or 0), len(others))
    split = [Share(subset, 0) for subset in others]
    split.insert(share, Share(own, 100))
    return Route(split=tuple(split)), share


def _stable_names(positions: list[str], route: Route) -> list[str]:
    words = [_word(subset) for subset in subsets_of(route)]
    names = []
    for own, position in enumerate(positions):
        name = f"{position}/" + ",".join([words[own], *words[:own], *words[own + 1 :]])
        names.append(name if len(name) <= MAX_CLUSTER_CHARS else position)
    return names


def _word(subset: Subset) -> str:
    if subset == Subset(version=subset.version):
        return quote(subset.version, safe="") or "*"
    document = msgspec.json.encode(subset, order="deterministic")
    return "=" + urlsafe_b64encode(document).decode()


def _subset(word: str) -> Subset:
    if word.startswith("="):
        # A client may send any text as a subset. Text that cannot be decoded is read as
        # a version.
        with suppress(ValueError, msgspec.DecodeError, RecursionError):
            return msgspec.json.decode(urlsafe_b64decode(word[1:]), type=Subset)
    return _ALL if word == "*" else Subset(version=unquote(word))
