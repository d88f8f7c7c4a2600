"""Builds the paths and query strings of read requests. It does no I/O."""

from collections.abc import Mapping, Sequence
from typing import TypedDict, Unpack
from urllib.parse import quote, urlencode

from registry.client.errors import InvalidRequest
from registry.client.instance import MetadataValue
from registry.support.names.labels import LABEL_NAMES

# One string, or a sequence of strings.
Words = str | Sequence[str]


def tags_of(tag: Words | None) -> tuple[str, ...]:
    """Return ``tag`` as a tuple. "" is kept as a tag, and matches no instance.

    >>> tags_of("leader"), tags_of(["eu", "new"]), tags_of(""), tags_of(None)
    (('leader',), ('eu', 'new'), ('',), ())
    """
    return (tag,) if isinstance(tag, str) else tuple(map(str, tag or ()))


def service_path(
    name: str,
    *,
    zone: str = "",
    tag: Words = (),
    metadata: Mapping[str, MetadataValue] | None = None,
    status: str = "",
) -> str:
    """Return the URL path that lists the instances of a service.

    >>> service_path("billing", zone="b", tag=["eu", "new"], metadata={"gpu": True})
    '/services/billing?zone=b&tag=eu&tag=new&metadata.gpu=true'
    """
    options = {"zone": zone, "status": status}
    return _path("services", name, options, _conditions(tag, metadata))


class RouteOptions(TypedDict, total=False):
    """Options of ``route``: how the registry picks an instance."""

    # A load balancing strategy to use instead of the service's own.
    policy: str
    # The routing key, such as a user id. Calls with the same routing key go to the same
    # side of a traffic split. With ``consistent_hash``, they go to the same instance.
    key: str
    # The caller's zone.
    zone: str
    tag: Words
    version: str
    metadata: Mapping[str, MetadataValue]
    # Attributes of the call for the policy's rules: ``{"header.x-canary": "1"}``.
    attributes: Mapping[str, str]
    # Ids or addresses to leave out, for example after a failed call.
    exclude: Sequence[str]
    # How many instances to pick, 1 to 10. All but the first are in ``alternates``.
    count: int
    # Count the call as in progress until it is reported.
    lease: bool


def route_path(name: str, **wanted: Unpack[RouteOptions]) -> str:
    """Return the URL path that asks the registry to pick an instance.

    >>> route_path("billing", key="user 7", attributes={"header.x-canary": "1"})
    '/route/billing?key=user+7&attr.header.x-canary=1'
    """
    count = wanted.get("count", 1)
    options = {
        "policy": wanted.get("policy", ""),
        "key": wanted.get("key", ""),
        **{name: str(wanted.get(name) or "") for name in LABEL_NAMES},
        "n": "" if count == 1 else str(count),
        "lease": "1" if wanted.get("lease") else "",
    }
    conditions = [
        *(("exclude", one) for one in wanted.get("exclude", ())),
        *((f"attr.{k}", value) for k, value in wanted.get("attributes", {}).items()),
        *_conditions(wanted.get("tag", ()), wanted.get("metadata")),
    ]
    return _path("route", name, options, conditions)


def _conditions(
    tag: Words, metadata: Mapping[str, MetadataValue] | None
) -> list[tuple[str, str]]:
    tags = [tag] if isinstance(tag, str) else tag
    return [
        *(("tag", one) for one in tags),
        *((f"metadata.{name}", _text(v)) for name, v in (metadata or {}).items()),
    ]


def _path(
    kind: str,
    name: str,
    options: Mapping[str, str],
    conditions: Sequence[tuple[str, str]],
) -> str:
    """Build the URL path and the query string for a read of one service.

    Both ``options`` and ``conditions`` become query parameters. An option with an empty
    value is left out. A condition, such as a required tag, is sent even if its value is
    empty.

    Raises InvalidRequest for an empty name, because the path would then list all
    services.
    """
    if not name:
        raise InvalidRequest.of("name", "the name of the service is empty")
    given = [(option, value) for option, value in options.items() if value]
    query = urlencode([*given, *conditions])
    path = f"/{kind}/{quote(name, safe='')}"
    return f"{path}?{query}" if query else path


def _text(value: MetadataValue) -> str:
    """Format a value as in JSON, which is the form that the registry compares."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value)
