"""The paths, options and bodies of requests about locks."""

import re
from itertools import islice
from typing import NamedTuple

from registry.http.reading.json_body import optional_object
from registry.http.reading.known_fields import MAX_SHOWN_CHARS, KnownFields
from registry.http.warnings import ignore
from registry.protocols.native.messages.parameters import Option, Query
from registry.state.catalog import limits
from registry.state.locks.limits import (
    DEFAULT_TTL_S,
    ELECTION_PREFIX,
    MAX_HOLDER_CHARS,
    MAX_TTL_S,
    MIN_TTL_S,
    elected_service,
)
from registry.support.names.addresses import canonical_host, host_port, split_host_port
from registry.support.parsing.spelling import MAX_SEARCHED, Names
from registry.wire.fields import (
    NAME,
    SERVICE_ID,
    Field,
    Reading,
    Table,
    described,
    invalid,
    matching,
    seconds,
    text,
    whole,
)

_ID = matching(SERVICE_ID, limits.SERVICE_ID_RULE)

AFTER = Option(
    "after",
    matching(
        re.compile(f"(?:{ELECTION_PREFIX})?(?:{NAME.pattern})?"),
        "must be the next of the previous page",
    ),
    "The `next` of the previous page",
)
SEARCH = Option(
    "search",
    text(MAX_HOLDER_CHARS),
    "Only locks whose name, holder or token contains this text, in any letter case",
)
FENCE = Option(
    "fence", whole(1, 2**63 - 1), "The fence of the grant to break", is_required=True
)
# `address` is a query option, because replicas of 0.4.0 refuse unknown fields in the
# body.
ADDRESS = Option(
    "address",
    text(2 * limits.MAX_HOST_LENGTH),
    "Only for an election: lead only if `service_id` is registered at this `host:port`",
)

_TERMS: Table = (
    Field(
        "ttl_seconds",
        seconds(MIN_TTL_S, MAX_TTL_S),
        f"The lock expires this long after a renewal. Default: {DEFAULT_TTL_S:g}",
        aliases=("ttl",),
    ),
    Field(
        "holder",
        text(MAX_HOLDER_CHARS),
        "Describes the holder for people. Default: the client's address",
    ),
    Field("service_id", _ID, "Only for an election: the registration that is to lead"),
)
TERMS_SCHEMA = described("LockTerms", "What a contender asks for.", _TERMS)
_KNOWN = KnownFields(_TERMS)
_NAMES = Names((field.name for field in _TERMS), {"ttl": "ttl_seconds"})
_NEVER_WAITS = (
    "is no part of a request for a lock, which never waits: after 409, wait with"
    " GET /locks/NAME?index=N"
)


class LockRequest(NamedTuple):
    """The body of a request for a lock."""

    ttl_seconds: float = DEFAULT_TTL_S
    holder: str = ""
    service_id: str = ""


def fence_to_break(query: Query) -> int:
    """Return the option ``fence``: the fencing token of the lock's current holder.

    Breaking a lock requires this option. Otherwise a client that wants to release the
    lock, but leaves its id out of the path, would break the lock.
    """
    if (fence := FENCE.read(query)) is None:
        rule = "name the grant to break. To release a lock, add your id to the path"
        raise invalid("fence", f"is missing: {rule}")
    return fence


def candidate_address(query: Query) -> str:
    """Return the candidate's address in canonical form, or "" if none is given."""
    if not (given := ADDRESS.read(query)):
        return ""
    if (found := split_host_port(given)) is None:
        raise invalid("address", "must be host:port")
    return host_port(canonical_host(found[0]), found[1])


def check_renewal(query: Query, body: bytes) -> None:
    """Refuse a renewal that tries to set fields such as the TTL.

    If we ignored the fields, the client would rely on a TTL that it did not get.
    """
    if sent := _misplaced(query) or next(iter(optional_object(body)), ""):
        rule = "is no part of a renewal: a lock keeps the terms of its PUT"
        raise invalid(sent[:MAX_SHOWN_CHARS], rule)


def _misplaced(query: Query) -> str:
    """Return the first query option that belongs in the body, or "".

    Other unknown options are tolerated, because proxies may add them.
    """
    options = islice(query, MAX_SEARCHED)
    meant = (o for o in options if _NAMES.meant(o) or o.lower().startswith("ttl"))
    return next(meant, "")[:MAX_SHOWN_CHARS]


def wanted(name: str, query: Query, body: bytes) -> LockRequest:
    """Parse a request for the lock with this name. Its body is optional.

    No field is silently ignored. Otherwise a holder could assume the wrong TTL, and
    keep working after it has lost the lock.
    """
    sent = optional_object(body)
    if "wait" in query or "wait" in sent:
        raise invalid("wait", _NEVER_WAITS)
    if option := _misplaced(query):
        raise invalid(option, "has no effect in the query: send it in the JSON body")
    fields, _ = _KNOWN.renamed(sent, ignore)
    for field, value in sent.items():
        if value is None:
            continue
        if (meant := _NAMES.meant(field)) is None:
            rule = "is unknown: a lock takes ttl_seconds, holder and service_id"
            raise invalid(field[:MAX_SHOWN_CHARS], rule)
        if value != fields[meant]:
            raise invalid(meant, "was sent twice, with different values")
    found = LockRequest(**Reading(fields).values(_TERMS))
    if (service := elected_service(name)) and not found.service_id:
        raise invalid("service_id", f"is missing: only an instance can lead {service}")
    if found.service_id and not service:
        rule = f"is only for an election, whose lock is {ELECTION_PREFIX}SERVICE"
        raise invalid("service_id", rule)
    return found
