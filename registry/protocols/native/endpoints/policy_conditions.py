"""Reads the preconditions and the author of a request that changes a policy."""

import re
from collections.abc import Callable
from functools import partial

from aiohttp import web

from registry.discovery.hidden_names import token_name_for
from registry.discovery.reads import CONSISTENT
from registry.errors import InvalidField, PolicyChanged
from registry.http.access.gate import LOCAL
from registry.http.access.grants import Permission
from registry.http.answers import without_encoding
from registry.http.guard import judged_grant, may, seen_by
from registry.model import ServiceName
from registry.protocols.frontend import Context
from registry.protocols.native.messages.parameters import Header
from registry.routing.policies.policies import NONE, WHATEVER
from registry.wire.fields import STRING, Kind, one_of, pattern_schema

# A policy's author is truncated to this length. Service accounts can have longer names,
# because their names come from their token issuer.
MAX_AUTHOR_LENGTH = 100
ETAG = re.compile(r'(?:W/)?"([0-9A-Za-z]{1,8})-([0-9]{1,19})"')
# ``expected_of`` checks these headers together.
CONDITIONS = (
    Header(
        "If-Match",
        Kind(STRING.check, pattern_schema(f"(?:[*]|{ETAG.pattern})")),
        "The `ETag` of the policy to replace. 412 if it has changed",
    ),
    Header("If-None-Match", one_of("*"), "Write only if the service has no policy"),
)


async def expected_of(
    context: Context, request: web.Request, name: ServiceName, deadline_s: float
) -> int:
    """Return which policy version a write expects, from If-Match or If-None-Match.

    A version is a position in the log. ``NONE`` means that the service must have no
    policy, and ``WHATEVER`` that there is no precondition.
    """
    wanted = ",".join(request.headers.getall("If-Match", ())) or None
    only_new = request.headers.get("If-None-Match")
    if only_new is not None and (wanted is not None or only_new.strip() != "*"):
        raise InvalidField(
            "If-None-Match may only be *, and not together with If-Match",
            field="If-None-Match",
        )
    if only_new is not None:
        return NONE
    # `If-Match: *` always matches, because a service without a policy of its own has
    # the default policy.
    if wanted is None or wanted.strip() == "*":
        return WHATEVER
    # Catch up first. ETags contain the cluster's id, which this replica may not know
    # yet.
    await context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
    positions = _positions(context, wanted)
    if len(positions) == 1:
        return positions.pop()
    record = context.policies.get(name)
    position = NONE if record is None else record.position
    if position not in positions:
        raise PolicyChanged("no ETag in If-Match is that of the present policy")
    return position


def _positions(context: Context, if_match: str) -> set[int]:
    """Return the policy versions (log positions) in a list of ETags.

    Weak ETags are accepted too, because earlier releases sent them, and clients may
    have stored them.
    """
    cluster = context.discovery.cluster_id()[:8]
    positions = set()
    for tag in if_match.split(","):
        matched = ETAG.fullmatch(without_encoding(tag.strip()))
        if matched is None:
            raise InvalidField(
                "If-Match must be *, or ETags of this policy in double quotes",
                field="If-Match",
            )
        if matched[1] == cluster:
            positions.add(int(matched[2]))
    if not positions:
        raise PolicyChanged("If-Match names a policy of another cluster")
    return positions


def etag(cluster_id: str, position: int) -> str:
    """Return the ETag of one version of a policy. Position 0 is the default policy.

    The ETag is strong, since proxies and libraries refuse weak ones in ``If-Match``
    (RFC 9110, 13.1.1).
    """
    return f'"{cluster_id[:8]}-{position}"'


def present_etag(context: Context, name: ServiceName) -> str:
    """Return the ETag of a service's policy."""
    record = context.policies.get(name)
    return etag(context.discovery.cluster_id(), record.position if record else NONE)


def author_of(request: web.Request) -> str:
    """Return the name of the client's token, or else its address."""
    grant = judged_grant(request)
    if grant is None or grant is LOCAL:
        return request.remote or "admin socket"
    return grant.name[:MAX_AUTHOR_LENGTH].replace('"', "'")


def authors_for(request: web.Request, service: str) -> Callable[[str], str]:
    """Return a function that masks a policy's author from unauthorized clients."""
    sees = seen_by(request)
    shares_permission = may(request, Permission.POLICY, service)
    return partial(token_name_for, sees=sees, shares_permission=shares_permission)
