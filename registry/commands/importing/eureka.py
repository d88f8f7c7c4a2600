"""Eureka's API for `registry import`.

A copy is the source's own document of the instance, with a mark in its metadata. The
time of its last heartbeat tells whether anybody but the import renews it.
"""

from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from typing import Any
from urllib.parse import quote

import msgspec

from registry.client import Refused, RegistryError
from registry.commands.importing.earlier import NOT_FOUND
from registry.commands.importing.kind import Entry, Key, Listing
from registry.commands.importing.moving import PATIENCE_S
from registry.commands.importing.sides import Reply, Side
from registry.model import COPY_MARK, EXPORT_MARK

API = "Eureka"
HERE = "/eureka"
# One answer has all instances.
LIST_S = 30.0
# Eureka's defaults.
LEASE_S, RENEWAL_S = 90, 30
# So an instance of ours never takes the place of its own registration at the source.
EXPORT_SUFFIX = ":registry"
# An override with UP shows in the status, and is not kept here.
_NO_OVERRIDE = (None, "UNKNOWN", "UP")
# Our own `/eureka/` shows this lease for a registration without one.
_ENDLESS_S = 2**31 - 1

# What a server writes itself. `lastDirtyTimestamp` is copied: if a copy is out of date
# when its service moves, the heartbeat has another one, and the client registers again.
_NOT_COPIED = (
    "actionType", "isCoordinatingDiscoveryServer", "lastUpdatedTimestamp",
    "overriddenStatus", "overriddenstatus",
)  # fmt: skip

Document = dict[str, Any]


# Older servers write a list of one element as that element.
class _Application(msgspec.Struct):
    instance: list[Document] | Document | None = None


class _Applications(msgspec.Struct):
    application: list[_Application] | _Application | None = None


class _All(msgspec.Struct):
    applications: _Applications


class _One(msgspec.Struct):
    instance: Document


class _Port(msgspec.Struct):
    number: int = msgspec.field(default=0, name="$")


class _Lease(msgspec.Struct, rename="camel"):
    duration_in_secs: int = 0
    renewal_interval_in_secs: int = 0
    registration_timestamp: int = 0
    last_renewal_timestamp: int = 0


class _Instance(msgspec.Struct, rename="camel"):
    """The fields that the import looks at."""

    app: str
    host_name: str
    instance_id: str | int | None = None
    port: _Port | int | None = None
    secure_port: _Port | int | None = None
    lease_info: _Lease | None = None
    metadata: Document | None = None
    overridden_status: str | None = None
    overriddenstatus: str | None = None


@dataclass(frozen=True, slots=True)
class Details:
    """All that is mirrored of an instance."""

    # As a client registers it, without marks.
    instance: Document
    # Empty if there is none.
    override: str


class Eureka:
    """See ``Kind``."""

    def __init__(
        self, there: Side, here: Side, source: str, *, shows_heartbeats: bool
    ) -> None:
        """``source`` names the source in the marks of copies.

        ``shows_heartbeats`` is False for a registry like ours, where a heartbeat does
        not change the list.
        """
        self._there, self._here, self._source = there, here, source
        self._shows_heartbeats = shows_heartbeats

    async def read_source(self) -> Listing[Details]:
        """See Kind. It leaves out instances that are dead, but still listed.

        In self-preservation, Eureka keeps them for good. And a service whose id changes
        with each start has its former ids at its address.
        """
        reply = await self._there.listing("/apps/", within_s=LIST_S)
        listing = _listing(reply)
        time_s = _server_time_s(reply) if self._shows_heartbeats else 0.0
        newest: dict[Key, Entry[Details]] = {}
        for entry in sorted(listing.entries.values(), key=lambda one: int(one.stamp)):
            silent_s = time_s - entry.heartbeat / 1000 if entry.heartbeat else 0.0
            if entry.export_mark:
                newest[entry.key] = entry
            elif silent_s < entry.lease_s + PATIENCE_S:
                newest[entry.address] = entry
        listing.entries = {entry.key: entry for entry in newest.values()}
        return listing

    async def read_here(self) -> Listing[Details]:
        """See Kind."""
        return _listing(await self._here.listing(f"{HERE}/apps/", within_s=LIST_S))

    def is_from_source(self, copy: Entry[Details]) -> bool:
        """See Kind."""
        return copy.copy_mark == self._source

    async def find(self, entry: Entry[Details]) -> Entry[Details] | None:
        """See Kind."""
        reply = await self._here.ask("GET", HERE + _path(entry.key), also=(NOT_FOUND,))
        if reply.status == NOT_FOUND:
            return None
        return _entry(reply.decoded(_One, API).instance)

    async def write(self, entry: Entry[Details], copy: Entry[Details] | None) -> int:
        """See Kind."""
        instance, override = _registered(entry.details), entry.details.override
        await self._register(entry.key, _marked(instance, COPY_MARK, self._source))
        # A registration leaves an override as it is.
        if copy is not None and copy.details.override not in ("", override):
            path = f"{HERE}{_path(entry.key)}/status"
            if override:
                await self._here.ask("PUT", f"{path}?value={quote(override, safe='')}")
            else:
                await self._here.ask("DELETE", path)
        return await self._heartbeat_of(entry)

    async def renew(self, entry: Entry[Details], copy: Entry[Details]) -> int:
        """See Kind."""
        await self._here.ask("PUT", HERE + _path(entry.key), also=(NOT_FOUND,))
        return await self._heartbeat_of(entry)

    async def _heartbeat_of(self, entry: Entry[Details]) -> int:
        copy = await self.find(entry)
        return 0 if copy is None else copy.heartbeat

    async def remove(self, copy: Entry[Details]) -> None:
        """See Kind."""
        await self._here.ask("DELETE", HERE + _path(copy.key), also=(NOT_FOUND,))

    async def release(self, entry: Entry[Details], *, is_listed: bool) -> str:
        """See Kind."""
        found = await self.find(entry)
        if found is None:
            return ""
        if found.copy_mark:  # Its service may have added to the metadata.
            metadata = {"metadata": found.details.instance["metadata"]}
            await self._register(entry.key, _registered(entry.details) | metadata)
        override = entry.details.override
        if not override or found.details.override != override:
            return ""
        if found.copy_mark or (is_listed and await self._is_at_source(entry)):
            return f"it still has the override {override}, as at the source"
        # At the source, the override has ended with the registration.
        path = f"{HERE}{_path(entry.key)}/status"
        await self._here.ask("DELETE", path, also=(NOT_FOUND,))
        return ""

    async def _is_at_source(self, entry: Entry[Details]) -> bool:
        """Ask past the source's cache, which may be older than a restart."""
        try:
            reply = await self._there.ask("GET", _path(entry.key), also=(NOT_FOUND,))
        except RegistryError:
            return True
        return reply.status != NOT_FOUND

    async def _register(self, key: Key, instance: Document) -> None:
        await self._here.ask("POST", HERE + _path(key[:1]), {"instance": instance})

    def export_key(self, entry: Entry[Details]) -> Key:
        """See Kind."""
        app, instance_id = entry.key
        return app, instance_id + EXPORT_SUFFIX

    async def export(self, entry: Entry[Details], mark: str) -> None:
        """See Kind."""
        app, instance_id = self.export_key(entry)
        instance = _marked(entry.details.instance, EXPORT_MARK, mark) | {
            "instanceId": instance_id,
            "leaseInfo": {
                "renewalIntervalInSecs": RENEWAL_S,
                "durationInSecs": LEASE_S,
            },
        }
        # Eureka would ignore a registration with an older one.
        instance.pop("lastDirtyTimestamp", None)
        # It also ignores a registration's change between this status and UP.
        if instance.get("status") == "OUT_OF_SERVICE":
            instance["status"] = "DOWN"
        await self._there.ask("POST", _path((app,)), {"instance": instance})

    async def renew_export(self, key: Key, *, is_listed: bool) -> bool:
        """See Kind."""
        reply = await self._there.ask("PUT", _path(key), also=(NOT_FOUND,))
        return reply.status != NOT_FOUND

    async def withdraw(self, key: Key) -> None:
        """See Kind."""
        await self._there.ask("DELETE", _path(key), also=(NOT_FOUND,))


def _listing(reply: Reply) -> Listing[Details]:
    listing: Listing[Details] = Listing()
    found = reply.decoded(_All, API).applications.application or []
    for application in found if isinstance(found, list) else [found]:
        instances = application.instance or []
        for instance in instances if isinstance(instances, list) else [instances]:
            try:
                entry = _entry(instance)
            except Refused as error:
                listing.gaps.append(error.detail)
            else:
                listing.add([entry])
    return listing


def _entry(document: Document) -> Entry[Details]:
    """Raises Refused."""
    try:
        read = msgspec.convert(document, _Instance, strict=False)
    except msgspec.ValidationError as error:
        app = str(document.get("app"))[:100]
        raise Refused(f"an instance of {app} cannot be read: {error}") from None
    lease = read.lease_info or _Lease()
    lease_s = lease.duration_in_secs
    if not 0 < lease_s < _ENDLESS_S:
        lease_s = LEASE_S
    metadata = dict(read.metadata or {})
    metadata.pop("@class", None)  # Java's class of an empty map.
    copy_mark, export_mark = metadata.pop(COPY_MARK, ""), metadata.pop(EXPORT_MARK, "")
    app, instance_id = read.app.upper(), str(read.instance_id or read.host_name)
    instance = {key: value for key, value in document.items() if key not in _NOT_COPIED}
    instance |= {
        "instanceId": instance_id,
        "metadata": metadata,
        "leaseInfo": {
            "renewalIntervalInSecs": lease.renewal_interval_in_secs or RENEWAL_S,
            "durationInSecs": lease_s,
        },
    }
    override = read.overridden_status or read.overriddenstatus
    port, secure_port = _number(read.port), _number(read.secure_port)
    return Entry(
        key=(app, instance_id),
        address=(app, read.host_name.lower(), str(port), str(secure_port)),
        name=app,
        service_id=instance_id,
        host=read.host_name,
        port=port,
        details=Details(instance, "" if override in _NO_OVERRIDE else str(override)),
        stamp=str(lease.registration_timestamp),
        copy_mark=str(copy_mark),
        export_mark=str(export_mark),
        lease_s=lease_s,
        heartbeat=lease.last_renewal_timestamp,
    )


def _number(port: _Port | int | None) -> int:
    return port.number if isinstance(port, _Port) else port or 0


def _registered(details: Details) -> Document:
    """An override hides the client's own status, which is taken for UP."""
    instance, override = details.instance, details.override
    if not override:
        return instance
    status = "UP" if instance.get("status") == override else instance.get("status")
    return instance | {"status": status, "overriddenStatus": override}


def _server_time_s(reply: Reply) -> float:
    """Return 0 if the server does not tell its time."""
    try:
        return parsedate_to_datetime(reply.headers.get("Date", "")).timestamp()
    except (ValueError, OverflowError):
        return 0.0


def _marked(instance: Document, key: str, value: str) -> Document:
    return instance | {"metadata": instance["metadata"] | {key: value}}


def _path(key: Key) -> str:
    return "/".join(["/apps", *(quote(part, safe=":") for part in key)])
