"""Eureka's API for `registry import`.

To make a copy, the import takes the JSON document that the source shows for an
instance, adds a metadata key that marks it as a copy, and registers it here. The import
then watches the time of the copy's last heartbeat. A heartbeat that the import has not
sent shows that the service itself has begun to renew the copy.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from email.utils import parsedate_to_datetime
from typing import Any
from urllib.parse import quote

import msgspec

from registry.client import Refused, RegistryError
from registry.model import COPY_MARK, EXPORT_MARK, MARK
from registry.protocols.eureka.stored import service_id_of
from registry.support.wording.redaction import has_hidden
from registry.sync.importing.adapter import (
    MAX_WAIT_S,
    NOT_FOUND,
    InstanceList,
    Key,
    Registrant,
)
from registry.sync.importing.losses import HIDDEN
from registry.sync.importing.sides import DENIED, ApiAdapter, Side, SourceResponse
from registry.sync.importing.source import Source

API = "Eureka"
HERE = "/eureka"
# The timeout for the list, which has all instances in one response.
LIST_S = 30.0
# Eureka's defaults.
LEASE_S, RENEWAL_S = 90, 30
# The suffix of an export's id. With it, an export never replaces the service's own
# registration at the source.
EXPORT_SUFFIX = ":registry"
# The values that mean "the status is not overridden". An override to UP is not copied,
# because the instance's status is UP already.
_NO_OVERRIDE = (None, "UNKNOWN", "UP")
# Our own `/eureka/` shows this lease length for a registration that never expires.
_ENDLESS_S = 2**31 - 1
_NO_LOGIN = 401
# Metadata that lets a copy share its host and port with other services. With it, the
# copy neither replaces them nor is replaced by them, even if addresses are exclusive in
# this registry.
_SHARES_ADDRESS = {"registry.exclusive": "false"}

# The fields that are not copied, because a Eureka server sets them itself.
# `lastDirtyTimestamp` is left out of this list on purpose, as copying it repairs
# outdated copies. When a service moves here, its heartbeat carries its current
# timestamp. If that differs from the copy's timestamp, the service's Eureka client
# registers again.
_NOT_COPIED = (
    "actionType", "isCoordinatingDiscoveryServer", "lastUpdatedTimestamp",
    "overriddenStatus", "overriddenstatus",
)  # fmt: skip

Document = dict[str, Any]


# Older Eureka servers write a list with one element as just that element.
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


class _DataCenter(msgspec.Struct):
    name: str | None = None
    metadata: Document | str | None = None


class _Instance(msgspec.Struct, rename="camel"):
    """The fields that the import looks at."""

    app: str
    host_name: str
    instance_id: str | int | None = None
    port: _Port | int | None = None
    secure_port: _Port | int | None = None
    data_center_info: _DataCenter | None = None
    lease_info: _Lease | None = None
    metadata: Document | None = None
    overridden_status: str | None = None
    overriddenstatus: str | None = None


@dataclass(frozen=True, slots=True)
class EurekaDetails:
    """All the data that the import copies from an instance."""

    # The instance as a client would register it, without the import's marks.
    instance: Document
    # The overridden status, or '' if there is none.
    override: str


EurekaRecord = Registrant[EurekaDetails]


async def api_path(root: Side, source: Source) -> str:
    """Find the API: Spring's server has it at `/eureka`, Netflix's at `/eureka/v2`."""
    named = source.url.removeprefix(source.root).removesuffix("/apps")
    paths = [named, f"{named}/v2"] if named else ["/eureka", "/eureka/v2", ""]
    # Ignore errors here: the first read of the source will report them.
    with suppress(RegistryError):
        for path in paths:
            reply = await root.ask("GET", f"{path}/apps/delta", also=(NOT_FOUND,))
            if reply.status != NOT_FOUND:
                return path
    return paths[0]


class Eureka(ApiAdapter[EurekaDetails]):
    """Eureka as a source."""

    # The newest registration of each service at each address of the source.
    _newest: set[Key]

    def advice(self, status: int) -> str:
        """Return advice for a refusal.

        The advice shows no example of a URL with a login, because that login would be
        redacted in the output.
        """
        if status not in DENIED:
            return ""
        advice = "write its user and password into the URL, as in defaultZone"
        if self.source.login:
            advice = "check the user and the password in the URL"
        if status == _NO_LOGIN:
            return advice
        return (
            f"{advice}. A server that was just started without peers refuses all reads"
            " for some minutes"
        )

    async def _list_source(self) -> InstanceList[EurekaDetails]:
        """List the source, without the dead instances that it still lists.

        In its self-preservation mode, Eureka never removes dead instances.
        """
        reply = await self.there.listing("/apps/", within_s=LIST_S)
        listing = _listing(reply)
        # A registry like ours does not update the heartbeat times in its list, so skip
        # the test for dead instances.
        time_s = 0.0 if self.is_like_ours else _server_time_s(reply)
        alive = []
        for record in sorted(listing.records.values(), key=lambda one: int(one.stamp)):
            silent_s = time_s - record.heartbeat / 1000 if record.heartbeat else 0.0
            if record.export_mark or silent_s < record.lease_s + MAX_WAIT_S:
                alive.append(record)
        listing.records = {record.key: record for record in alive}
        newest = {one.address: one.key for one in alive if not one.export_mark}
        self._newest = set(newest.values())
        return listing

    async def _list_here(self) -> InstanceList[EurekaDetails]:
        return _listing(await self.here.listing(f"{HERE}/apps/", within_s=LIST_S))

    def _our_ids(self, record: EurekaRecord) -> Iterable[str]:
        return (service_id_of(record.name, record.service_id),)

    def _datacenter_of(self, record: EurekaRecord) -> str:
        # Eureka's own ids may contain "@", so only the last "@" separates the
        # datacenter.
        _, mark, there = record.service_id.rpartition(MARK)
        return there if mark else ""

    def sharing(self, record: EurekaRecord) -> EurekaRecord:
        instance = record.details.instance
        instance = instance | {"metadata": instance["metadata"] | _SHARES_ADDRESS}
        return replace(record, details=replace(record.details, instance=instance))

    def is_from_source(self, copy: EurekaRecord) -> bool:
        return copy.copy_mark == self.source.name

    async def find(self, record: EurekaRecord) -> EurekaRecord | None:
        reply = await self.here.ask("GET", HERE + _path(record.key), also=(NOT_FOUND,))
        if reply.status == NOT_FOUND:
            return None
        return _record(reply.decoded(_One, API).instance)

    async def write(self, record: EurekaRecord, copy: EurekaRecord | None) -> int:
        if not self.separates and copy is None and record.key not in self._newest:
            # Refuse the copy, because the source has a newer registration of this
            # service at the same address. This id may be left over from an earlier
            # start of that instance. On its current schema, this registry lists only
            # one id per address, and would list this copy in place of the newer one.
            raise Refused(HIDDEN)
        instance, override = _registered(record.details), record.details.override
        await self._register(record.key, _marked(instance, COPY_MARK, self.source.name))
        # Registering does not change an existing override, so set it separately.
        if copy is not None and copy.details.override not in ("", override):
            path = f"{HERE}{_path(record.key)}/status"
            if override:
                await self.here.ask("PUT", f"{path}?value={quote(override, safe='')}")
            else:
                await self.here.ask("DELETE", path)
        return await self._heartbeat_of(record)

    async def renew(self, record: EurekaRecord, copy: EurekaRecord) -> int:
        await self.here.ask("PUT", HERE + _path(record.key), also=(NOT_FOUND,))
        return await self._heartbeat_of(record)

    async def _heartbeat_of(self, record: EurekaRecord) -> int:
        copy = await self.find(record)
        return 0 if copy is None else copy.heartbeat

    async def remove(self, copy: EurekaRecord) -> None:
        await self.here.ask("DELETE", HERE + _path(copy.key), also=(NOT_FOUND,))

    async def release(self, record: EurekaRecord, *, is_listed: bool) -> str:
        found = await self.find(record)
        if found is None:
            return ""
        # Register the instance again without the import's mark. Keep the current
        # metadata, as the service may have added keys to it.
        if found.copy_mark:
            metadata = {"metadata": found.details.instance["metadata"]}
            await self._register(record.key, _registered(record.details) | metadata)
        override = record.details.override
        if not override or found.details.override != override:
            return ""
        if found.copy_mark or (is_listed and await self._is_at_source(record)):
            return f"it still has the override {override}, as at the source"
        # The override came from the source. There it has ended together with the
        # registration, so remove it from this registry, too.
        path = f"{HERE}{_path(record.key)}/status"
        await self.here.ask("DELETE", path, also=(NOT_FOUND,))
        return ""

    async def _is_at_source(self, record: EurekaRecord) -> bool:
        """True if the source still has the instance, or cannot be asked.

        This asks for the single instance, which bypasses the source's cache. The cached
        list may date from before a restart.
        """
        try:
            reply = await self.there.ask("GET", _path(record.key), also=(NOT_FOUND,))
        except RegistryError:
            return True
        return reply.status != NOT_FOUND

    async def _register(self, key: Key, instance: Document) -> None:
        await self.here.ask("POST", HERE + _path(key[:1]), {"instance": instance})

    def export_key(self, record: EurekaRecord) -> Key:
        app, instance_id = record.key
        return app, instance_id + EXPORT_SUFFIX

    async def export(self, record: EurekaRecord, mark: str) -> None:
        app, instance_id = self.export_key(record)
        instance: dict[str, Any] = {
            **_marked(record.details.instance, EXPORT_MARK, mark),
            "instanceId": instance_id,
            "leaseInfo": _lease_info(RENEWAL_S, LEASE_S),
        }
        # Drop URLs whose password was redacted. Monitors at the source would probe
        # them, and could never log in.
        for field in ("healthCheckUrl", "secureHealthCheckUrl"):
            if has_hidden(str(instance.get(field))):
                del instance[field]
                instance["metadata"].pop("registry.check", None)
        # Eureka would ignore a registration with an older timestamp.
        instance.pop("lastDirtyTimestamp", None)
        # Use DOWN in place of OUT_OF_SERVICE. Eureka ignores a registration that
        # changes the status from OUT_OF_SERVICE to UP, or back.
        if instance.get("status") == "OUT_OF_SERVICE":
            instance["status"] = "DOWN"
        await self.there.ask("POST", _path((app,)), {"instance": instance})

    async def renew_export(self, key: Key, *, is_listed: bool) -> bool:
        reply = await self.there.ask("PUT", _path(key), also=(NOT_FOUND,))
        return reply.status != NOT_FOUND

    async def withdraw(self, key: Key) -> None:
        await self.there.ask("DELETE", _path(key), also=(NOT_FOUND,))


def _listing(reply: SourceResponse) -> InstanceList[EurekaDetails]:
    listing: InstanceList[EurekaDetails] = InstanceList()
    found = reply.decoded(_All, API).applications.application or []
    for application in found if isinstance(found, list) else [found]:
        instances = application.instance or []
        for instance in instances if isinstance(instances, list) else [instances]:
            try:
                record = _record(instance)
            except Refused as error:
                listing.gaps.append(error.detail)
            else:
                listing.add([record])
    return listing


def _record(document: Document) -> EurekaRecord:
    """Convert Eureka's document to a record. Raises Refused."""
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
    metadata.pop("@class", None)  # Java serializes an empty map with its class name.
    copy_mark, export_mark = metadata.pop(COPY_MARK, ""), metadata.pop(EXPORT_MARK, "")
    app, instance_id = read.app.upper(), _id_of(read)
    instance = {key: value for key, value in document.items() if key not in _NOT_COPIED}
    instance |= {
        "instanceId": instance_id,
        "metadata": metadata,
        "leaseInfo": _lease_info(lease.renewal_interval_in_secs or RENEWAL_S, lease_s),
    }
    override = read.overridden_status or read.overriddenstatus
    details = EurekaDetails(instance, "" if override in _NO_OVERRIDE else str(override))
    port, secure_port = _number(read.port), _number(read.secure_port)
    return Registrant(
        key=(app, instance_id),
        address=(app, read.host_name.lower(), str(port), str(secure_port)),
        name=app,
        service_id=instance_id,
        host=read.host_name,
        port=port,
        details=details,
        stamp=str(lease.registration_timestamp),
        copy_mark=str(copy_mark),
        export_mark=str(export_mark),
        lease_s=lease_s,
        heartbeat=lease.last_renewal_timestamp,
    )


def _lease_info(renewal_s: int, lease_s: int) -> Document:
    return {"renewalIntervalInSecs": renewal_s, "durationInSecs": lease_s}


def _id_of(read: _Instance) -> str:
    """Return an instance's id, with Eureka's fallbacks if its client sent none."""
    center, machine = read.data_center_info, None
    if center and center.name == "Amazon" and isinstance(center.metadata, dict):
        machine = center.metadata.get("instance-id")
    return str(read.instance_id or machine or read.host_name).strip()


def _number(port: _Port | int | None) -> int:
    return port.number if isinstance(port, _Port) else port or 0


def _registered(details: EurekaDetails) -> Document:
    """Return the document with which to register a copy.

    If the instance's status is overridden at the source, the document has the override
    too. Eureka shows the override in place of the status that the client has sent, so
    we cannot read that status. We then assume that it is UP.
    """
    instance, override = details.instance, details.override
    if not override:
        return instance
    status = "UP" if instance.get("status") == override else instance.get("status")
    return instance | {"status": status, "overriddenStatus": override}


def _server_time_s(reply: SourceResponse) -> float:
    """Return the server's time from the `Date` header, or 0 if there is none."""
    try:
        return parsedate_to_datetime(reply.headers.get("Date", "")).timestamp()
    except ValueError, OverflowError:
        return 0.0


def _marked(instance: Document, key: str, value: str) -> Document:
    return instance | {"metadata": instance["metadata"] | {key: value}}


def _path(key: Key) -> str:
    return "/".join(["/apps", *(quote(part, safe=":") for part in key)])
