"""Parses the options and bodies of the requests that manage tokens.

A token's fields are parsed by the same rules as an entry in the tokens file.

A request that changes tokens is refused if it has an unknown field or option. If we
ignored it, a typo could make a token last forever, or remove more entries than the
client meant to remove.
"""

import re
from collections.abc import Iterable, Sequence
from math import ceil
from typing import Any

import msgspec

from registry.errors import InvalidField
from registry.http.access import token_file
from registry.http.access.entries import CLUSTER_PREFIX
from registry.http.access.managing.edits import PERMISSIONS
from registry.http.reading.json_body import Fields, optional_object
from registry.http.reading.known_fields import MAX_SHOWN_CHARS
from registry.protocols.native.messages.options import LIMIT
from registry.protocols.native.messages.parameters import TOKEN, Option, Query, values
from registry.state.catalog.tokens.entries import TokenEntry
from registry.support.wording.redaction import redact
from registry.wire import fields
from registry.wire.fields import Field, Kind, Reading, Table, invalid, matching
from registry.wire.tokens import MAX_IMPORTED

MAX_AUDITED_CHARS = 250
MAX_LIFE_S = 100 * 365 * 24 * 3600
_MS = fields.seconds(0, MAX_LIFE_S).then(lambda seconds: ceil(seconds * 1000))
_ENTRY = msgspec.json.schema(TokenEntry)["$defs"]["TokenEntry"]["properties"]

PAGE = (
    Option("name", TOKEN.kind, "Only the entries of this name"),
    Option("search", TOKEN.kind, "Only names that contain this, in any letter case"),
    Option("after", fields.any_text(200), "The `next` of the previous page"),
    LIMIT,
)
ID = Option(
    "id",
    matching(re.compile("[0-9a-f]{16}"), "must be the id of an entry in the list"),
    "Only this entry of the name",
)
KEEP_NEWEST = Option("keep_newest", fields.FLAG, "Remove only the older secrets")
_AS_DISCOVER = Field("report_as_discover", fields.FLAG, "`report` follows `discover`")
_SECRET = Field(
    "secret",
    matching(
        re.compile(CLUSTER_PREFIX + "[A-Za-z0-9_-]{43}"),
        f"must be {CLUSTER_PREFIX} and 32 random bytes in base64url, or be left out",
    ),
    "With a random secret of your own, the request can be repeated safely",
)
_EXPIRES = Field("expires_seconds", _MS, "The lifetime from now on; 0: unlimited")
_OVERLAP = Field(
    "overlap_seconds", _MS, "How long former secrets last. Default: 7 days"
)


def _rows(*names: str) -> Table:
    """Return table rows for these fields of a token. ``entry_of`` validates them later.

    Their schemas have no defaults. With defaults, a client generated from the OpenAPI
    document would send empty values, and so clear the permissions that it did not mean
    to change.
    """
    schemas = ({k: v for k, v in _ENTRY[n].items() if k != "default"} for n in names)
    return [
        Field(name, Kind(lambda value, *_: value, schema), is_required=name == "name")
        for name, schema in zip(names, schemas, strict=True)
    ]


_ENTRIES = fields.tested(
    f"must be a list of at most {MAX_IMPORTED} objects",
    fields.list_schema(fields.object_schema(_rows(*_ENTRY)), MAX_IMPORTED),
    lambda sent: (
        isinstance(sent, list)
        and len(sent) <= MAX_IMPORTED
        and all(isinstance(one, dict) for one in sent)
    ),
)
CREATE = (*_rows(*(name for name in _ENTRY if name != "sha256")), _SECRET, _EXPIRES)
CHANGE = (*_rows(*PERMISSIONS), _AS_DISCOVER, _EXPIRES, ID)
ROTATE = (_SECRET, _OVERLAP, _EXPIRES, ID)
IMPORT = (
    Field("tokens", _ENTRIES, "Keep a name's entries together", is_required=True),
)


def read(
    body: bytes, table: Table, query: Query, options: Sequence[Option[Any]]
) -> dict[str, Any]:
    """Parse the body and options of a write. Durations become milliseconds."""
    try:
        _refuse_unknown(query, options, "query")
        given = values(options, query)
    except InvalidField as error:
        # Raise the error again, but without the name of the invalid option. If the
        # error named it, the module `nearly_right`, which corrects small mistakes in
        # requests, might drop that option and run the request without it.
        raise InvalidField(error.detail) from None
    _refuse_unknown(sent := optional_object(body), table, "body")
    return given | Reading(sent).values(table)


def _refuse_unknown(sent: Iterable[str], table: Table, place: str) -> None:
    known = [field.name for field in table]
    if unknown := [name for name in sent if name not in known]:
        rule = f"is unknown: this {place} takes {', '.join(known) or 'nothing'}"
        raise invalid(redact(unknown[0][:MAX_SHOWN_CHARS]), rule)


def for_audit(sent: dict[str, Any]) -> str:
    """Format the result of ``read`` as short, secret-free JSON for the audit log."""
    shown = {
        field: value / 1000 if field.endswith("_seconds") else value
        for field, value in sorted(sent.items())
        if field not in ("name", "secret")
    }
    return redact(msgspec.json.encode(shown).decode()[:MAX_AUDITED_CHARS])


def entry_of(sent: Fields) -> TokenEntry:
    """Convert fields to a token's entry, checking only their types.

    Raises InvalidField.
    """
    given = {name: value for name, value in sent.items() if value is not None}
    try:
        return token_file.convert(given, TokenEntry)
    except ValueError as error:
        raise InvalidField(redact(f"the token {error}"[:200])) from None


def permissions_of(sent: Fields) -> Fields:
    """Return the new values of the token permissions that a request changes.

    Permissions that are not in the request are not in the result. A ``per_second`` of 0
    removes the token's rate limit.
    """
    sent = dict(sent)
    if sent.pop(_AS_DISCOVER.name, False):
        if "report" in sent:
            raise invalid(_AS_DISCOVER.name, "contradicts report")
        sent["report"] = None
    entry = entry_of({"name": "", **sent})
    entry = msgspec.structs.replace(entry, per_second=entry.per_second or None)
    return {name: getattr(entry, name) for name in sent}
