"""What the requests about locks have in their paths, options and bodies."""

import re
from typing import NamedTuple

from registry.catalog import limits
from registry.fields import (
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
from registry.http.reading.json_body import optional_object
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import Warn
from registry.locks.limits import (
    DEFAULT_TTL_S,
    ELECTION_PREFIX,
    MAX_HOLDER_CHARS,
    MAX_TTL_S,
    MIN_TTL_S,
    elected_service,
)
from registry.protocols.native.messages.parameters import Option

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
    "fence",
    whole(1, 2**63 - 1),
    "The fence of the grant that is to end",
    is_required=True,
)

_TERMS: Table = (
    Field(
        "ttl_seconds",
        seconds(MIN_TTL_S, MAX_TTL_S),
        f"The lock ends so long after its last renewal. Default: {DEFAULT_TTL_S:g}",
        aliases=("ttl",),
    ),
    Field(
        "holder",
        text(MAX_HOLDER_CHARS),
        "What people are told about the holder. Default: the client's address",
    ),
    Field("service_id", _ID, "Only for an election: the registration that is to lead"),
)
TERMS_SCHEMA = described("LockTerms", "What a contender asks for.", _TERMS)
_KNOWN = KnownFields(_TERMS)


class Wanted(NamedTuple):
    """The body of a request for a lock."""

    ttl_seconds: float = DEFAULT_TTL_S
    holder: str = ""
    service_id: str = ""


def wanted(name: str, body: bytes, warn: Warn) -> Wanted:
    """Parse the optional body of a request for the lock with this name."""
    sent, _ = _KNOWN.renamed(optional_object(body), warn)
    found = Wanted(**Reading(sent).values(_TERMS))
    if (service := elected_service(name)) and not found.service_id:
        raise invalid("service_id", f"is missing: only an instance can lead {service}")
    if found.service_id and not service:
        rule = f"is only for an election, whose lock is {ELECTION_PREFIX}SERVICE"
        raise invalid("service_id", rule)
    return found
