"""Declares the parameters of requests: query options, headers and path parts.

Each ``Endpoint`` lists the parameters that its request takes. The OpenAPI document and
the hints about mistyped options are derived from that list.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, cast, get_args

from multidict import MultiMapping

from registry.config.parsers import parse_node_id
from registry.errors import UnknownServiceId
from registry.http.reading.hosts import HOST_RULE, is_host
from registry.http.request import Request
from registry.model import ServiceId, ServiceName
from registry.protocols.native.messages import report_rules
from registry.routing.breakers.control import BreakerAction
from registry.state.catalog import limits
from registry.state.locks.limits import ELECTION_PREFIX, elected_service
from registry.support.names.remote_names import DATACENTER_PATTERN
from registry.wire import fields
from registry.wire.fields import (
    ANY_SERVICE,
    SERVICE,
    SERVICE_ID,
    Field,
    Kind,
    invalid,
    matching,
    one_of,
    pattern_schema,
    tested,
    text,
)
from registry.wire.leaks import PurgeKind

Query = MultiMapping[str]

# A common value for ``Option.if_empty``.
IGNORED = "it was ignored"
# The texts that programs write in place of a variable that has no value.
NO_VALUES = frozenset(("null", "undefined", "None", "nil"))


class Header[Value](Field[Value]):
    """Documents a request header. The handler reads the header itself."""


class InPath[Value](Field[Value]):
    """A path parameter. Its name is the one that the path's template uses."""

    def read(self, request: Request) -> Value:
        """Return the checked value."""
        return self.kind.check(request.match_info[self.name], self.name, None)


@dataclass(frozen=True, kw_only=True)
class Option[Value](Field[Value]):
    """A query option. The type in its schema decides how it appears in a URL.

    boolean   ``name=false``, or just ``name`` for true
    array     ``name=a&name=b``; the validator gets the list, even if it is empty
    object    ``name.KEY=VALUE``; the validator gets the list of pairs, even if empty
    others    ``name=VALUE``, at most once
    """

    # The option's key in the result of ``values``, and its name in a JSON body.
    # Defaults to ``name``.
    key: str = ""
    # If set, an empty value of the option causes a warning. This text goes into the
    # warning, and says what effect the empty value has. Empty values often come from
    # unset shell variables.
    if_empty: str = ""
    # If true, the option may be repeated although its schema allows only one value. The
    # validator then gets the list of all values.
    may_repeat: bool = False

    @property
    def is_prefix(self) -> bool:
        """True if the client appends a name of its choice, as in metadata.KEY."""
        return bool(self.kind.schema["type"] == "object")

    @property
    def is_list(self) -> bool:
        """True if the option's schema allows it to appear several times."""
        return self.kind.schema["type"] in ("array", "object")

    def sent(self, query: Query) -> object:
        """Return the unchecked value; None if absent. Refuses a repeated option."""
        form = self.kind.schema["type"]
        if form == "object":
            prefix = f"{self.name}."
            items = query.items()
            return [
                (n.removeprefix(prefix), v) for n, v in items if n.startswith(prefix)
            ]
        given = query.getall(self.name, ())
        if form == "array" or self.may_repeat:
            return list(given)
        if not given:
            return None
        if len(given) > 1:
            raise invalid(self.name, "may be given once only")
        return given[0] or ("true" if form == "boolean" else "")

    def read(self, query: Query) -> Value | None:
        """Return the checked value; None if absent."""
        value = self.sent(query)
        if value is None or value in self.unset:
            return None
        return self.kind.check(value, self.name, None)


def values(table: Iterable[Option[Any]], query: Query) -> dict[str, Any]:
    """Validate these options in order, and return the values of those present."""
    return {
        option.key or option.name: value
        for option in table
        if (value := option.read(query)) is not None
    }


def _service_id(pattern: re.Pattern[str], part: str, *_: object) -> ServiceId:
    """Validate an id. A malformed id gets the same error as an unknown id."""
    if pattern.fullmatch(part) is None:
        raise UnknownServiceId("no registration can have that id")
    return ServiceId(part)


def _own_name(part: str, field: str, _: object) -> ServiceName:
    fields.refuse_remote(part, field, limits.NAME_RULE)
    return ServiceName(SERVICE.check(part, field, None))


def _node_id(part: str, field: str, _: object) -> str:
    try:
        return parse_node_id(part)
    except ValueError as error:
        raise invalid(field, str(error)) from None


def _lock(part: str, field: str, _: object) -> str:
    """Validate a lock's name. A misspelled election name must not make a plain lock."""
    if part.lower().startswith(ELECTION_PREFIX) and not elected_service(part):
        rule = f"is no election: write {ELECTION_PREFIX}SERVICE, with a lower-case"
        raise invalid(field, f"{rule} {ELECTION_PREFIX} and the name of the service")
    SERVICE.check(elected_service(part) or part, field, None)
    return part


def _contender(part: str, field: str, _: object) -> str:
    # Refuse ids such as "null". All contenders with this mistake would share one id,
    # and would all hold the lock at once.
    if part in NO_VALUES:
        raise invalid(field, f"is {part}: a variable has no value")
    return _PLAIN_ID.check(part, field, None)


_PLAIN_ID = matching(SERVICE_ID, limits.SERVICE_ID_RULE)

NAME = InPath(
    "service_name", Kind(_own_name, SERVICE.schema), "The name of the service"
)
# Reads also accept the name of another datacenter's service.
ANY_NAME = InPath(
    "service_name",
    cast(Kind[ServiceName], ANY_SERVICE),
    "The name of the service; `NAME@DATACENTER` for that of a linked datacenter",
)
ID = InPath(
    "service_id",
    Kind(partial(_service_id, SERVICE_ID), pattern_schema(limits.SERVICE_ID_PATTERN)),
    "The id of the registration",
)
ANY_ID = InPath(
    "service_id",
    Kind(partial(_service_id, fields.ANY_ID), pattern_schema(fields.ANY_ID.pattern)),
    "The id of the registration; `ID@DATACENTER` for that of a linked datacenter",
)
HOST: InPath[str] = InPath(
    "host",
    tested(HOST_RULE, pattern_schema(limits.HOST_PATTERN), is_host),
    "The host, as it was registered",
)
MACHINE: InPath[str] = InPath(
    "machine",
    tested(
        f"must have 1 to {limits.MAX_HOST_LENGTH} printable characters",
        text(limits.MAX_HOST_LENGTH, 1).schema,
        lambda name: len(name) <= limits.MAX_HOST_LENGTH and name.isprintable(),
    ),
    "The name of the machine, or one of its addresses",
)
SYNC = InPath(
    "sync",
    matching(
        re.compile(f"(?:{limits.SERVICE_ID_PATTERN}|@{DATACENTER_PATTERN})"),
        f"{limits.SERVICE_ID_RULE}, or be @DATACENTER",
    ),
    "The name of the sync; `@DATACENTER` for a link",
)
PURGE_KIND: InPath[str] = InPath("kind", one_of(get_args(PurgeKind)), "What to remove")
LOCK = InPath(
    "lock",
    Kind(_lock, pattern_schema(f"(?:{ELECTION_PREFIX})?{limits.NAME_PATTERN}")),
    f"The name of the lock; for an election `{ELECTION_PREFIX}SERVICE`",
)
CONTENDER = InPath(
    "id",
    Kind(_contender, _PLAIN_ID.schema),
    "An id that the client has made for this one grant, such as a UUID",
)
TOKEN = InPath("token_name", fields.any_text(100), "The name of the token")
ACTION = InPath("action", one_of(BreakerAction), "The new state of the breaker")
NODE_ID = InPath(
    "node_id", Kind(_node_id, text(63, 1).schema), "The name of the replica"
)
# These two path parameters are declared only for the documentation. Their handlers do
# not validate the values.
_INSTANCE = InPath("instance", report_rules.INSTANCE, "The `service_id` or `host:port`")
_FILE = InPath("file", text(63, 1), "A file that the page names")
PATH = {
    p.name: p
    for p in (
        NAME, ID, HOST, MACHINE, SYNC, LOCK, CONTENDER, ACTION, NODE_ID, _INSTANCE,
        _FILE, TOKEN, PURGE_KIND,
    )
}  # fmt: skip
PATH_OF_READS = PATH | {p.name: p for p in (ANY_NAME, ANY_ID)}
