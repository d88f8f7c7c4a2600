"""Parses the bodies that `registry sync` sends, and renders syncs for responses."""

import re
from collections.abc import Mapping
from typing import Any

import msgspec
import orjson
from msgspec.structs import replace

from registry.discovery.copies.coordinator import age_s, state_of, sync_findings
from registry.http.problems import MAX_BODY_BYTES
from registry.http.reading.explanations import Explained, explanation, parsed
from registry.http.reading.json_body import json_object
from registry.http.warnings import Warn, ignore
from registry.model import Copy, RegistrationRequest, ServiceId, ServiceName, Status
from registry.protocols.registrations import registration, shared_annotations
from registry.state.catalog import limits
from registry.state.catalog.commands import Fence, SyncReport
from registry.state.catalog.views import Catalog
from registry.support.names.leader_tag import LEADER
from registry.support.names.remote_names import (
    LINK_KIND,
    datacenter_of,
    link_name,
    plain_name,
    remote_name,
)
from registry.wire.fields import (
    ANY_ID,
    FLAG,
    SERVICE,
    SERVICE_ID,
    Field,
    Kind,
    Table,
    any_text,
    described,
    integer,
    invalid,
    list_schema,
    matching,
    number,
    object_schema,
    one_of,
    tested,
    text,
)
from registry.wire.syncs import Sync
from registry.wire.times import time_of

_MAX_NUMBER = 2**63 - 1
_SHORT = text(limits.MAX_LABEL_LENGTH, 1)
_LINE = explanation(limits.MAX_ORIGIN_LENGTH)
_LINES = ("crashed", "origin", "source_error", "partial_error", "trouble", "problems")
_ID = matching(SERVICE_ID, limits.SERVICE_ID_RULE)
_COPY_ID = matching(ANY_ID, limits.SERVICE_ID_RULE)
_STATUS = one_of(Status)
PATTERN = matching(re.compile(limits.SERVICES_PATTERN), limits.SERVICES_RULE)
_OBJECT = tested("must be an object", {"type": "object"}, lambda v: type(v) is dict)


class Item(msgspec.Struct, frozen=True):
    """One instance that a sync asks the registry to register.

    ``service_id`` and ``registration`` are as the sync sent them. ``copy_of`` validates
    them later.
    """

    service_id: str
    registration: Mapping[str, object]
    origin: str
    digest: str
    trouble: str = ""
    machine: tuple[str, ...] | None = None
    status: object = None
    annotations: object = None


def _checked_later(kind: Kind[Any]) -> Kind[object]:
    """Return a validator that accepts any value. ``copy_of`` validates it later."""
    return Kind(lambda value, *_: value, kind.schema)


def _list_of(kind: Kind[Any], max_items: int) -> Kind[tuple[Any, ...]]:
    def check(value: object, field: str, reading: object) -> tuple[Any, ...]:
        if not isinstance(value, list) or len(value) > max_items:
            raise invalid(field, f"must be a list of at most {max_items} items")
        return tuple(
            kind.check(v, f"{field}[{n}]", reading) for n, v in enumerate(value)
        )

    return Kind(check, list_schema(kind.schema, max_items))


def _item(value: object, field: str, reading: Explained) -> Item:
    sent = _OBJECT.check(value, field, None)
    return Item(**Explained(sent, warn=reading.warn).values(_ITEM, f"{field}."))


def _name(value: object, field: str, reading: Explained) -> tuple[ServiceName, str]:
    sent = _OBJECT.check(value, field, None)
    found = Explained(sent, warn=reading.warn).values(_NAME, f"{field}.")
    return found["service_name"], found["owner"]


_REPORT: Table = (
    Field("kind", _SHORT, "The kind of source", is_required=True),
    Field(
        "holder",
        _SHORT,
        "The name of this process, new at each start",
        is_required=True,
    ),
    Field(
        "ttl_seconds",
        number(0, limits.MAX_TTL_SECONDS),
        "How long the copies outlive the last heartbeat; 0 means forever",
        is_required=True,
    ),
    Field("identity", text(limits.MAX_LABEL_LENGTH), "Differs between two sources"),
    Field("source_error", _LINE, "Why the source cannot be read"),
    Field("source_age_seconds", number(0, 10**9), "The age of `source_error`"),
    Field("problems", _list_of(_LINE, limits.MAX_SYNC_PROBLEMS), "The first problems"),
    Field("problem_count", integer(0, _MAX_NUMBER)),
    Field("stopping", FLAG, "Another process may take over at once"),
    Field("partial_error", _LINE, "Why a part of the source cannot be read"),
    Field("partial_age_seconds", number(0, 10**9), "The age of `partial_error`"),
    Field("partial_empty", FLAG, "That part has no copies, so nothing is outdated"),
)
_OF_LINKS: Table = (
    Field(
        "failover",
        _list_of(PATTERN, limits.MAX_LINK_PATTERNS),
        "Of a link: the services that may fail over, as names and prefixes with `*`",
    ),
    Field(
        "order",
        integer(0, limits.MAX_LINK_ORDER),
        "Of a link: the lowest one is tried first",
    ),
    Field(
        "source_name",
        text(limits.MAX_LABEL_LENGTH),
        "Of a link: the name that its source has for its own datacenter",
    ),
)
_ITEM: Table = (
    Field("service_id", any_text(limits.MAX_COPIES_BYTES), is_required=True),
    Field("registration", _OBJECT, "The body of `POST /register`", is_required=True),
    Field("origin", _LINE, "Where it comes from, for people", is_required=True),
    Field(
        "digest",
        _SHORT,
        "Changes whenever the copy does. A link adds `+held_back` to set that field",
        is_required=True,
    ),
    Field("trouble", _LINE, "Why the source finds it unhealthy"),
    Field(
        "machine",
        _list_of(text(limits.MAX_HOST_LENGTH, 1), limits.MAX_MACHINE_NAMES),
        "If it runs on its sync's machine: the names and addresses of that machine",
    ),
    # The next two fields are validated only for links. Other syncs may send anything in
    # them, because release 0.3.0 ignored these fields.
    Field("status", _checked_later(_STATUS), "For a link: the status at the source"),
    Field("annotations", _checked_later(_OBJECT), "Of a link: as in `GET /export`"),
)
_PUT = Field(
    "put", _list_of(Kind(_item, object_schema(_ITEM)), limits.MAX_COPIES_AT_ONCE)
)
_FENCE: Table = (
    Field("term", integer(1, _MAX_NUMBER), "Given by the heartbeat", is_required=True),
    Field("step", integer(1, _MAX_NUMBER), "Rises with each request", is_required=True),
)
_CHANGES: Table = (
    *_FENCE,
    _PUT,
    Field("remove", _list_of(_COPY_ID, limits.MAX_COPIES_AT_ONCE)),
    Field("crashed", _LINE, "How the programs of the removed copies have failed"),
)
_NAME: Table = (
    Field("service_name", SERVICE, is_required=True),
    Field("owner", _SHORT, "A part of the source: a namespace", is_required=True),
)
_NAMES: Table = (
    *_FENCE,
    Field(
        "names", _list_of(Kind(_name, object_schema(_NAME)), limits.MAX_COPIES_AT_ONCE)
    ),
)
_PREVIEW: Table = (
    _PUT,
    Field(
        "identity", _checked_later(_SHORT), "Of a link: the id of the source's cluster"
    ),
)
NAMES_SCHEMA = described("NamesToReserve", "Names for parts of a source.", _NAMES)
REPORT_SCHEMA = described(
    "SyncReport", "The heartbeat of a sync.", (*_REPORT, *_OF_LINKS)
)
CHANGES_SCHEMA = described("CopyChanges", "Copies to write and to end.", _CHANGES)
PREVIEW_SCHEMA = described("CopyPreview", "Copies to check.", _PREVIEW)


def _values(body: bytes, table: Table, warn: Warn) -> dict[str, Any]:
    return Explained(parsed(body, json_object, _LINES, warn), warn=warn).values(table)


def report(body: bytes, warn: Warn = ignore, *, is_link: bool = False) -> SyncReport:
    """Parse the report of a sync."""
    sent = Explained(parsed(body, json_object, _LINES, warn), warn=warn)
    found = sent.values((*_REPORT, *_OF_LINKS) if is_link else _REPORT)
    if is_link:
        _check_link(found)
    elif found["kind"] == LINK_KIND or any(f.name in sent.sent for f in _OF_LINKS):
        warn("this sync is no link, and nothing fails over: a link is @DATACENTER")
    stale_s = float(found.pop("source_age_seconds", 0))
    partial_s = float(found.pop("partial_age_seconds", 0))
    is_empty = found.pop("partial_empty", False)
    if (error := found.pop("partial_error", "")) and not found.get("source_error"):
        found |= {"source_error": error, "is_partial": True, "is_part_empty": is_empty}
        stale_s = partial_s
    ttl_s, is_stopping = float(found.pop("ttl_seconds")), found.pop("stopping", False)
    return SyncReport(
        **found, ttl_seconds=ttl_s, source_age_s=stale_s, is_stopping=is_stopping
    )


def _check_link(report: Mapping[str, Any]) -> None:
    if report["kind"] != LINK_KIND:
        raise invalid("kind", f"of a link must be {LINK_KIND}")
    if not report["ttl_seconds"]:
        raise invalid("ttl_seconds", "of a link must be above 0")
    if report.get("partial_error"):
        raise invalid("partial_error", "is not for links: send source_error")


def changes(
    body: bytes, warn: Warn = ignore
) -> tuple[Fence, tuple[Item, ...], tuple[ServiceId, ...], str]:
    """Parse a request that writes copies.

    Return the sync's fencing token, the copies to write, the ids to remove, and the
    cause of the crash, if the instances to remove have crashed.
    """
    found = _values(body, _CHANGES, warn)
    fence = (found["term"], found["step"])
    put, remove = found.get("put", ()), found.get("remove", ())
    return fence, put, remove, found.get("crashed", "")


def names(body: bytes, warn: Warn = ignore) -> tuple[Fence, dict[ServiceName, str]]:
    """Parse a sync's request to reserve service names.

    Return the sync's fencing token, and the owner of each name. An owner is a part of
    the sync's source, such as a namespace.
    """
    found = _values(body, _NAMES, warn)
    return (found["term"], found["step"]), dict(found.get("names", ()))


def preview(body: bytes, warn: Warn = ignore) -> tuple[tuple[Item, ...], str]:
    """Parse a preview: its copies, and the identity of their source."""
    found = _values(body, _PREVIEW, warn)
    identity = found.get("identity")
    return found.get("put", ()), identity if isinstance(identity, str) else ""


def copy_of(
    item: Item, sync: str, warn: Warn, peer: str, terms: registration.Terms
) -> RegistrationRequest:
    """Return the registration of a copy. Raises InvalidField."""
    if datacenter := datacenter_of(sync):
        return _remote_copy_of(item, datacenter, warn, terms)
    if item.status is not None or item.annotations is not None:
        warn("status and annotations have no effect, as this sync is no link")
    service_id = ServiceId(_ID.check(item.service_id, "service_id", None))
    try:
        body = orjson.dumps(item.registration)
    except orjson.JSONEncodeError:
        raise invalid("registration", "is nested too deeply") from None
    if len(body) > MAX_BODY_BYTES:
        rule = f"may have at most {MAX_BODY_BYTES} bytes"
        raise invalid("registration", rule)
    sent = registration.parse(body, warn, peer, terms)
    if sent.ttl_seconds or any(check.remove_after_seconds for check in sent.checks):
        field = "ttl_seconds" if sent.ttl_seconds else "remove_after_seconds"
        warn(f"{field} has no effect: a copy stays as long as its source has it")
    if sent.has_lenient_check:
        rule = "cannot be made as it is written: see the field `checks` for other ports"
        raise invalid("check", rule)
    if sent.is_probed and not item.registration.get("initial_status"):
        # Wait for the first probe. An instance that registers itself is evidently
        # running, but an instance that a sync copies may not be.
        sent = replace(sent, initial_status=Status.STARTING)
    # The source reports the instance as unhealthy. Drop the checks, so that they cannot
    # overrule the source.
    if item.trouble:
        sent = replace(
            sent,
            health_endpoint="",
            check=None,
            checks=(),
            initial_status=Status.HEALTHY,
        )
    return replace(
        sent,
        service_id=service_id,
        checks=tuple(replace(check, remove_after_seconds=0.0) for check in sent.checks),
        ttl_seconds=0.0,
        is_separate=True,
        shares_address=True,
        machine=item.machine or (),
        copy=Copy(sync, item.origin, item.digest, item.trouble),
    )


def _remote_copy_of(
    item: Item, datacenter: str, warn: Warn, terms: registration.Terms
) -> RegistrationRequest:
    """Return the registration for an instance that a link copies.

    Raises InvalidField.
    """
    if datacenter_of(item.service_id) != datacenter:
        raise invalid("service_id", f"must end with @{datacenter}")
    # The other datacenter can have two things that our parser refuses: port 0, from
    # Consul's API, and the tag `leader` in addition to the maximum number of tags.
    # Remove both for parsing, and restore them afterwards.
    body = dict(item.registration)
    if has_no_port := type(body.get("port")) is int and not body["port"]:
        body["port"] = limits.MIN_PORT
    tags = body.get("tags")
    if leads := isinstance(tags, list) and tags[-1:] == [LEADER]:
        body["tags"] = [tag for tag in tags if tag != LEADER]
    plain = Item(plain_name(item.service_id), body, item.origin, item.digest)
    sent = copy_of(plain, "", warn, "", terms)
    if sent.has_any_check:
        raise invalid("registration", "may have no check: its health is the source's")
    default = Status.UNHEALTHY if item.trouble else Status.HEALTHY
    status = _STATUS.check(item.status or default, "status", None)
    if status is not Status.HEALTHY and not item.trouble:
        raise invalid("trouble", f"must say why the instance is {status}")
    return replace(
        sent,
        name=remote_name(sent.name, datacenter),
        port=0 if has_no_port else sent.port,
        tags=(*sent.tags, LEADER) if leads else sent.tags,
        service_id=ServiceId(item.service_id),
        initial_status=status,
        annotations=shared_annotations.checked(item.annotations),
        copy=Copy(link_name(datacenter), item.origin, item.digest, item.trouble),
    )


def sync_of(catalog: Catalog, name: str, now_ms: int) -> Sync:
    """Return a sync as ``GET /syncs`` shows it."""
    record = catalog.syncs.records[name]
    last = record.report
    sync = Sync(
        name=name,
        kind=last.kind,
        state=state_of(record, now_ms),
        copies=len(catalog.syncs.copies_of(name)),
        holder=last.holder,
        reported_at=time_of(record.at_ms),
        age_seconds=round(age_s(record, now_ms)),
        ttl_seconds=last.ttl_seconds,
        source_error=last.source_error,
        problems=[*last.problems],
        problem_count=last.problem_count,
        findings=[*sync_findings(catalog, name, now_ms)],
    )
    if datacenter := datacenter_of(name):
        sync.datacenter = datacenter
        sync.failover, sync.order = [*last.failover], last.order
    return sync
