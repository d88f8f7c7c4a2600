"""Consul's API for `registry import`.

The import registers a copy in the way that the service itself would. It sends the
address of the service's Consul node in `X-Forwarded-For`, so that this registry treats
the request as coming from that node. Several nodes may therefore use the same service
id, and each node finds its own copy under that id.

Consul does not show how a check is defined. So each check becomes a TTL check with the
same id, and the import forwards the results that it reads at the source. Each result
has an output text, which the import begins with ``OUTPUT_PREFIX``. Any other output
comes from the service itself, and shows that the service has moved to this registry.

A node can have checks and a maintenance of its own. They are summarized in one extra
check on each copy from that node, and this check ends with the copy. The import does
not create a record for the machine instead. Such a record would outlast the import, and
could keep services unlisted after they have moved here.
"""

import ipaddress
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import sha256
from typing import Any
from urllib.parse import quote

import msgspec

from registry.client import Refused
from registry.model import COPY_MARK, EXPORT_MARK
from registry.protocols.consul.writing.ids import Client, plain_id, private_id
from registry.state.catalog.instances.named_checks import NOT_REPORTED, no_report_for
from registry.state.catalog.limits import MAX_OUTPUT_LENGTH
from registry.support.names.addresses import canonical_host, is_wildcard
from registry.support.names.leader_tag import LEADER
from registry.support.wording.visible import visible
from registry.sync.importing.adapter import (
    CONCURRENT_QUESTIONS,
    MAX_INSTANCES,
    NOT_FOUND,
    InstanceList,
    Key,
    Registrant,
    for_each,
)
from registry.sync.importing.sides import DENIED, ApiAdapter, Side
from registry.sync.importing.source import TOKEN_SETTING

API = "Consul"
# The TTL of a copy's checks. Once the service has moved here, it must also report its
# checks at least this often.
TTL_S = 300.0
# If a copy's checks get no more results, they fail. The copy is removed this long after
# that.
REMOVE_AFTER_S = 3600.0
OUTPUT_PREFIX = "at the source"
# The values for the field `Notes` of a copy's checks. REPORTED marks a check that is a
# TTL check at the source, so the service will send its results here once it has moved.
# STANDS_IN marks all other checks.
REPORTED = "Reported by `registry import` until the service does it"
STANDS_IN = "Stands in for a check at the source of `registry import`"
PASSING, WARNING, CRITICAL = "passing", "warning", "critical"
FILTERED = "the source's ACLs hide some services or nodes from this token"
NO_SERVERS = (
    "the source does not list its own service `consul`, so its ACLs may hide more:"
    f" {TOKEN_SETTING} must have a token that reads all services and nodes"
)

# Metadata that lets a copy share its host and port with other services. With it, the
# copy neither replaces them nor is replaced by them, even if addresses are exclusive in
# this registry.
_SHARES_ADDRESS = {"registry-exclusive": "false"}
_OUR_OUTPUTS = (OUTPUT_PREFIX, NOT_REPORTED, no_report_for(TTL_S))
_MAINTENANCE = "_service_maintenance:"
# Our own Consul API (`/v1/`) shows a drain or an open breaker twice: as a check with
# this prefix, and as a maintenance with the same output.
_OUR_STATUS = "_registry_status:"
# The service of Consul's own servers. It is not copied, as our replicas replace those
# servers.
_SERVERS = "consul"
# Consul's limits on metadata keys and values.
_META_KEY = re.compile("(?!consul-)[A-Za-z0-9_-]{1,128}")
_MAX_META_BYTES = 512
# The statuses besides 200 that `agent/health/service/id` uses for normal results: 404
# for not found, 429 for warning, and 503 for critical.
_FOUND_OR_NOT = (NOT_FOUND, 429, 503)


class _Node(msgspec.Struct, rename="pascal"):
    node: str = ""
    address: str = ""
    datacenter: str = ""
    id: str = msgspec.field(default="", name="ID")


class _Port(msgspec.Struct, rename="pascal"):
    name: str
    port: int
    default: bool = False


class _Service(msgspec.Struct, rename="pascal"):
    service: str
    id: str = msgspec.field(name="ID")
    kind: str = ""
    address: str = ""
    port: int = 0
    ports: list[_Port] | None = None
    tags: list[str] | None = None
    meta: dict[str, str] | None = None
    weights: dict[str, int] | None = None
    tagged_addresses: dict[str, Any] | None = None
    enable_tag_override: bool = False
    create_index: int = 0

    def __post_init__(self) -> None:
        defaults = (one.port for one in self.ports or () if one.default)
        self.port = self.port or next(defaults, 0)


class _Check(msgspec.Struct, rename="pascal"):
    check_id: str = msgspec.field(name="CheckID")
    status: str
    service_id: str = msgspec.field(default="", name="ServiceID")
    name: str = ""
    notes: str = ""
    output: str = ""
    type: str = ""


class _Health(msgspec.Struct, rename="pascal"):
    """An element of the response of `health/service`.

    The responses under `agent/` have the same form, but no node.
    """

    service: _Service
    node: _Node = msgspec.field(default_factory=_Node)
    checks: list[_Check] | None = None


@dataclass(frozen=True, slots=True)
class Check:
    """A check of a service, or the summary of its node's checks."""

    id: str
    name: str
    status: str
    # True for a TTL check. False if Consul's agent runs the check itself.
    is_reported: bool
    # The output is not compared, as it often contains a timestamp. A new output is
    # copied with the next renewal.
    output: str = field(compare=False)


@dataclass(frozen=True, slots=True)
class ConsulDetails:
    """All the data that the import copies from a service."""

    # The body for `agent/service/register`, without checks and without the import's
    # marks.
    service: dict[str, Any]
    checks: tuple[Check, ...]
    # The reason for the maintenance; None outside maintenance.
    maintenance: str | None
    # The IP address that the import sends in `X-Forwarded-For` when it registers the
    # copy. This is usually the address of the service's node.
    origin: str = field(compare=False)
    # The datacenter of the service's node.
    datacenter: str = field(default="", compare=False)


ConsulRecord = Registrant[ConsulDetails]


class Consul(ApiAdapter[ConsulDetails]):
    """Consul as a source. Call ``read_here`` before any write."""

    # The ids of the registrations in this registry that are not copies: their services
    # have registered directly.
    _own_ids: set[str]
    # For each existing copy, the IP address that the import sends in `X-Forwarded-For`.
    # It stays the address with which the copy was first registered.
    _origins: dict[Key, str]

    def advice(self, status: int) -> str:
        return f"its token belongs into {TOKEN_SETTING}" if status in DENIED else ""

    async def _list_source(self) -> InstanceList[ConsulDetails]:
        listing = await _read(self.there, is_source=True)
        # Warn if the list is probably incomplete. Consul silently filters the list for
        # a client without a token. Its own service `consul`, which we store in
        # ``witnesses``, is then missing too. Skip this test if the source is another
        # cluster of this product, which never lists that service.
        if not self.is_like_ours and not listing.witnesses and not listing.gaps:
            listing.gaps.append(NO_SERVERS)
        # Nodes may share an IP address. Give such nodes made-up addresses. Otherwise
        # their services with equal ids would replace each other.
        records = listing.records
        uses = Counter((e.details.origin, e.service_id) for e in records.values())
        for key, record in records.items():
            if uses[record.details.origin, record.service_id] > 1:
                details = replace(record.details, origin=_made_up_address(key))
                records[key] = replace(record, details=details)
        return listing

    async def read_source(self) -> InstanceList[ConsulDetails]:
        """Read the source, and mark the instances that are elected leaders.

        Consul's API shows the tag ``leader``, but not whether an election has set it.
        So this asks the source's native API, and sets ``is_elected`` accordingly.
        """
        listing = await super().read_source()
        # Only a registry like ours has a cluster id, and holds elections.
        if not self._last_id:
            return listing
        tagged = [*filter(self.has_leader_tag, listing.records.values())]
        names = {record.name for record in tagged}
        by_hand = {name for name in names if await self.root.sets_leader_by_hand(name)}
        for record in tagged:
            if record.name not in by_hand:
                listing.records[record.key] = replace(record, is_elected=True)
        return listing

    def has_leader_tag(self, record: ConsulRecord) -> bool:
        return LEADER in record.details.service["Tags"]

    def as_follower(self, record: ConsulRecord) -> ConsulRecord:
        service = record.details.service
        tags = [tag for tag in service["Tags"] if tag != LEADER]
        details = replace(record.details, service=service | {"Tags": tags})
        return replace(record, details=details, is_elected=False)

    async def _list_here(self) -> InstanceList[ConsulDetails]:
        listing = await _read(self.here, is_source=False)
        records = listing.records.values()
        self._own_ids = {one.service_id for one in records if not one.copy_mark}
        self._origins = {e.key: e.details.origin for e in records if e.copy_mark}
        return listing

    def _our_ids(self, record: ConsulRecord) -> Iterable[str]:
        client = Client(self._origins.get(record.key, record.details.origin))
        return private_id(record.service_id, client), plain_id(record.service_id)

    def _datacenter_of(self, record: ConsulRecord) -> str:
        there = record.details.datacenter
        return there if record.service_id.endswith(f".{there}") else ""

    def sharing(self, record: ConsulRecord) -> ConsulRecord:
        service = record.details.service
        service = service | {"Meta": service["Meta"] | _SHARES_ADDRESS}
        return replace(record, details=replace(record.details, service=service))

    def is_from_source(self, copy: ConsulRecord) -> bool:
        return copy.copy_mark.partition(" ")[0] == self.source.name

    async def find(self, record: ConsulRecord) -> ConsulRecord | None:
        """Find the instance by its id alone, as a restart may change its port."""
        found = await self._with_id(record)
        if found is None or found.key == record.key:
            return found
        if found.copy_mark or found.host != record.host:
            return None
        if found.name != record.name:
            raise Refused(f"the id belongs to {found.name} on that host here")
        return found

    async def _with_id(self, record: ConsulRecord) -> ConsulRecord | None:
        """Look up the record's id in this registry, as the record's node would.

        The request names the node in `X-Forwarded-For`. The result may be a different
        service that has the same id.
        """
        path = f"/v1/agent/health/service/id/{_quoted(record.service_id)}"
        headers = _on_behalf_of(self._origins.get(record.key, record.details.origin))
        reply = await self.here.ask("GET", path, headers=headers, also=_FOUND_OR_NOT)
        if reply.status == NOT_FOUND:
            return None
        return _record(reply.decoded(_Health, API), is_source=False)

    async def write(self, record: ConsulRecord, copy: ConsulRecord | None) -> int:
        if copy is None:
            await self._refuse_to_replace(record)
        details, origin = record.details, (copy or record).details.origin
        # If one of the instance's checks is failing, register the copy again even if
        # nothing has changed. This registry removes a copy that has been failing for
        # REMOVE_AFTER_S, and registering restarts that timer.
        is_failing = _is_failing(record)
        if copy is None or is_failing or _defined(copy.details) != _defined(details):
            await self._register_copy(details, origin, is_new=copy is None)
        if details.maintenance != (copy and copy.details.maintenance):
            await self._set_maintenance(record, details.maintenance, origin)
        await self._report(details.checks, origin)
        return 0

    async def _register_copy(
        self, details: ConsulDetails, origin: str, *, is_new: bool
    ) -> None:
        meta = details.service["Meta"] | {COPY_MARK: f"{self.source.name} {origin}"}
        more = {"DeregisterCriticalServiceAfter": f"{REMOVE_AFTER_S:g}s"}
        if is_new and details.maintenance is not None:
            more["Status"] = CRITICAL  # Keep it unlisted until the maintenance is set.
        checks = [_definition(check) | more for check in details.checks]
        await self._register(details.service | {"Meta": meta, "Checks": checks}, origin)

    async def _refuse_to_replace(self, record: ConsulRecord) -> None:
        """Raise Refused if a new copy would replace a real registration.

        A real registration is one that the service has made here itself. If it has no
        checks, any new registration with the same id replaces it, and a copy would do
        so too.
        """
        if record.service_id not in self._own_ids:
            return
        path = f"/instances/{_quoted(plain_id(record.service_id))}"
        reply = await self.here.ask("GET", path, also=(NOT_FOUND,))
        holder = reply.decoded(dict[str, Any], "a service registry")
        is_there = holder.get("service_name") == record.name and "lease" in holder
        if is_there and not holder.get("checks"):
            raise Refused(
                f"it would replace the instance at {holder.get('host')}, which has this"
                " id here and no check"
            )

    async def renew(self, record: ConsulRecord, copy: ConsulRecord) -> int:
        if _is_failing(record):
            return await self.write(record, copy)
        await self._report(record.details.checks, copy.details.origin)
        return 0

    async def remove(self, copy: ConsulRecord) -> None:
        """Deregister a copy, after checking that it still exists.

        If the copy is already gone, its id may now refer to another node's service, and
        the request would deregister that service.
        """
        found = await self.find(copy)
        if found is None or not found.copy_mark:
            return
        path = f"/v1/agent/service/deregister/{_quoted(copy.service_id)}"
        headers = _on_behalf_of(found.details.origin)
        await self.here.ask("PUT", path, headers=headers, also=(NOT_FOUND,))

    async def release(self, record: ConsulRecord, *, is_listed: bool) -> str:
        found = await self._with_id(record)
        if found is None or found.name != record.name:
            return ""
        if not found.copy_mark:
            return await self._end_maintenance(record, found, is_listed=is_listed)
        if found.key != record.key:
            return ""
        # The service has not taken over its copy, so it must have registered here from
        # another address. Remove the copy, which is no longer needed.
        if not found.is_claimed:
            await self.remove(found)
            return ""
        if record.is_elected:
            found = self.as_follower(found)
        checks = found.details.checks
        kept = [_definition(c) | {"Notes": ""} for c in checks if c.is_reported]
        body = found.details.service | {"Checks": kept}
        await self._register(body, found.details.origin)
        node_check = _node_check_id(record.service_id)
        lost = [c.id for c in checks if not c.is_reported and c.id != node_check]
        return f"without {', '.join(lost)} until it registers again" if lost else ""

    async def _end_maintenance(
        self, record: ConsulRecord, own: ConsulRecord, *, is_listed: bool
    ) -> str:
        """End a copied maintenance after the service has registered here itself.

        ``record`` is the instance as it was copied, and ``own`` is the service's new
        registration, which may have inherited the copy's maintenance. The maintenance
        is ended only if the source no longer lists the instance. If it stays, the
        result is a note for the user.
        """
        reason = record.details.maintenance
        if reason is None or own.details.maintenance is None or own.key != record.key:
            return ""
        # The source no longer has the instance, so the maintenance there is over, too.
        if not is_listed:
            for origin in (record.details.origin, own.host):
                with suppress(Refused):
                    await self._set_maintenance(own, None, origin)
                    return ""
        return "it is still in maintenance, as at the source"

    async def _register(self, body: dict[str, Any], origin: str) -> None:
        await self._put("service/register?replace-existing-checks=true", origin, body)

    async def _set_maintenance(
        self, record: ConsulRecord, reason: str | None, origin: str
    ) -> None:
        query = "false" if reason is None else f"true&reason={_quoted(reason)}"
        path = f"service/maintenance/{_quoted(record.service_id)}?enable={query}"
        await self._put(path, origin)

    async def _report(self, checks: Iterable[Check], origin: str) -> None:
        for check in checks:
            output = (
                f"{OUTPUT_PREFIX}: {check.output}" if check.output else OUTPUT_PREFIX
            )
            body = {"Status": check.status, "Output": output}
            await self._put(f"check/update/{_quoted(check.id)}", origin, body)

    async def _put(self, path: str, origin: str, body: object = None) -> None:
        """Write to our agent API on behalf of the client at ``origin``."""
        await self.here.ask(
            "PUT", f"/v1/agent/{path}", body, headers=_on_behalf_of(origin)
        )

    def export_key(self, record: ConsulRecord) -> Key:
        """Return the name of a made-up Consul node, on which to register the export.

        On a real node, Consul's agent would remove the service, because the agent does
        not know it.
        """
        host = re.sub("[^A-Za-z0-9]", "-", record.host)[:40]
        return (f"registry-{host}-{_digest(record.key).hex()[:12]}",)

    async def export(self, record: ConsulRecord, mark: str) -> None:
        (node,), details = self.export_key(record), record.details
        service = dict(details.service)
        service["Service"] = service.pop("Name")
        service.pop("Ports", None)  # Consul has this field only since version 1.22.
        service["Meta"] = _allowed(service["Meta"]) | {EXPORT_MARK: mark}
        # Consul refuses a weight of 0.
        passing = max(1, service["Weights"].get("Passing", 1))
        service["Weights"] = service["Weights"] | {"Passing": passing}
        status = _worst(check.status for check in details.checks)
        check = {
            "Node": node,
            "ServiceID": record.service_id,
            "CheckID": f"{EXPORT_MARK}:{record.service_id}",
            "Name": "Status in the registry",
            "Status": status if details.maintenance is None else CRITICAL,
        }
        body = {
            "Node": node,
            "Address": record.host,
            "Service": service,
            "Check": check,
        }
        await self.there.ask("PUT", "/v1/catalog/register", body)

    async def renew_export(self, key: Key, *, is_listed: bool) -> bool:
        """Only check that the export is listed: Consul's catalog needs no renewals."""
        return is_listed

    async def withdraw(self, key: Key) -> None:
        await self.there.ask("PUT", "/v1/catalog/deregister", {"Node": key[0]})


async def _read(side: Side, *, is_source: bool) -> InstanceList[ConsulDetails]:
    listing: InstanceList[ConsulDetails] = InstanceList()
    twins: list[str] = []

    async def get(path: str, shape: Any) -> Any:
        reply = await side.listing(path)
        if reply.headers.get("X-Consul-Results-Filtered-By-ACLs") == "true":
            listing.gaps = [FILTERED]
        return reply.decoded(shape, API)

    async def read_service(name: str) -> None:
        found = await get(f"/v1/health/service/{_quoted(name)}", list[_Health] | None)
        records = [_record(health, is_source=is_source) for health in found or ()]
        # Consul returns the instances of all spellings of the name, ignoring case. Keep
        # only this spelling, as the others are read separately.
        records = [one for one in records if one.name == name or one.name not in names]
        if is_source and name == _SERVERS:
            listing.witnesses += [record.stamp for record in records]
        elif is_source:
            # If several records have the same ``key``, the last one wins. So put the
            # records with passing checks at the end.
            listing.add(sorted(records, key=_is_failing, reverse=True))
            twins.extend(_twins(records))
        else:  # A service's own registration must win over a copy of it.
            listing.add(sorted(records, key=lambda one: not one.copy_mark))

    names = await get("/v1/catalog/services", dict[str, list[str] | None])
    if len(names) > MAX_INSTANCES:
        raise Refused(f"an import takes at most {MAX_INSTANCES} services")
    await for_each(names, read_service, at_once=CONCURRENT_QUESTIONS)
    listing.gaps += twins
    return listing


def _twins(records: list[ConsulRecord]) -> Iterator[str]:
    """Describe the instances that differ only in their Consul node."""
    counts = Counter(record.key for record in records)
    for key, record in {record.key: record for record in records}.items():
        if counts[key] > 1:
            yield visible(
                f"{counts[key]} nodes have {record.name} with the id"
                f" {record.service_id} at {':'.join(record.place)}, and only one is"
                " copied: give each an id of its own"
            )


def _is_failing(record: ConsulRecord) -> bool:
    return any(check.status == CRITICAL for check in record.details.checks)


def _record(health: _Health, *, is_source: bool) -> ConsulRecord:
    service, node = health.service, health.node
    has_address = service.address and not is_wildcard(service.address)
    host = canonical_host(service.address if has_address else node.address)
    meta = dict(service.meta or {})
    copy_mark, export_mark = meta.pop(COPY_MARK, ""), meta.pop(EXPORT_MARK, "")
    key: Key = (service.service, service.id, host, str(service.port))
    origins = (node.address, host) if is_source else (copy_mark.partition(" ")[2], host)
    checks = health.checks or []
    # This registry also shows the checks of the copy's machine, which have no service
    # id. Leave them out, as they are not part of the copy.
    if copy_mark and not is_source:
        checks = [check for check in checks if check.service_id]
    maintenance = [c for c in checks if c.check_id.startswith(_MAINTENANCE)]
    checks = [check for check in checks if check not in maintenance]
    causes = [c.output for c in checks if c.check_id.startswith(_OUR_STATUS)]
    maintenance = [check for check in maintenance if check.output not in causes]
    details = ConsulDetails(
        service={
            "ID": service.id,
            "Name": service.service,
            "Kind": service.kind,
            "Address": host,
            "Port": service.port,
            **({"Ports": msgspec.to_builtins(service.ports)} if service.ports else {}),
            "Tags": service.tags or [],
            "Meta": meta,
            "Weights": service.weights or {},
            "TaggedAddresses": service.tagged_addresses or {},
            "EnableTagOverride": service.enable_tag_override,
        },
        checks=_checks(service.id, checks),
        maintenance=maintenance[0].notes[:MAX_OUTPUT_LENGTH] if maintenance else None,
        origin=next(filter(_is_ip_address, origins), "") or _made_up_address(key),
        datacenter=node.datacenter,
    )
    return Registrant(
        key=(node.node,) if is_source and export_mark else key,
        address=(service.service, host, str(service.port)) if service.port else key,
        name=service.service,
        service_id=service.id,
        host=host,
        port=service.port,
        details=details,
        stamp=f"{node.id} {service.create_index}",
        copy_mark=copy_mark,
        export_mark=export_mark,
        lease_s=TTL_S,
        is_claimed=bool(copy_mark)
        and any(
            check.notes == REPORTED and not check.output.startswith(_OUR_OUTPUTS)
            for check in checks
        ),
    )


def _checks(service_id: str, shown: list[_Check]) -> tuple[Check, ...]:
    """Return the checks for a copy: the service's own, and perhaps one more.

    The extra check summarizes the checks of the service's node. It is added if one of
    those is not passing, or if the service has no checks. A copy needs at least one
    check, or it would stay registered after its instance has ended.
    """
    own: list[Check] = []
    of_node: list[_Check] = []
    for one in shown:
        if not one.service_id or one.check_id.startswith(_OUR_STATUS):
            of_node.append(one)
            continue
        is_reported = one.type in ("ttl", "") and one.notes != STANDS_IN
        status, output = _worst([one.status]), one.output[:MAX_OUTPUT_LENGTH]
        own.append(Check(one.check_id, one.name, status, is_reported, output))
    failing = [one for one in of_node if one.status != PASSING]
    if failing or not own:
        causes = "; ".join(f"{c.name}: {c.output or c.notes}" for c in failing)
        status, output = _worst(c.status for c in failing), causes[:MAX_OUTPUT_LENGTH]
        check_id = _node_check_id(service_id)
        own.append(Check(check_id, "Its node", status, False, output))
    return tuple(sorted(own, key=lambda check: check.id))


def _defined(details: ConsulDetails) -> object:
    """Return the parts of a copy that can be changed only by registering again."""
    return details.service, [(c.id, c.name, c.is_reported) for c in details.checks]


def _node_check_id(service_id: str) -> str:
    """Return the id of the check that summarizes a copy's node.

    The registry drops a check with this id when the service registers its own checks.
    """
    return f"service:{service_id}:0"


def _definition(check: Check) -> dict[str, str]:
    """Return the definition of the TTL check that a copy gets for this check.

    If the check is a TTL check at the source too, it starts as critical here. Starting
    as passing would leave its output empty. An empty output lacks ``OUTPUT_PREFIX``, so
    the import would wrongly conclude that the service itself has sent a result.
    """
    return {
        "CheckID": check.id,
        "Name": check.name,
        "TTL": f"{TTL_S:g}s",
        "Notes": REPORTED if check.is_reported else STANDS_IN,
        "Status": CRITICAL if check.is_reported else check.status,
    }


def _allowed(meta: dict[str, str]) -> dict[str, str]:
    return {
        key: value
        for key, value in meta.items()
        if _META_KEY.fullmatch(key) and len(value.encode()) <= _MAX_META_BYTES
    }


def _worst(statuses: Iterable[str]) -> str:
    found = set(statuses) - {PASSING}
    return CRITICAL if found - {WARNING} else WARNING if found else PASSING


def _on_behalf_of(origin: str) -> dict[str, str]:
    return {"X-Forwarded-For": origin}


def _is_ip_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return "%" not in text


def _made_up_address(key: Key) -> str:
    """Return an address that no client has (RFC 6666); nothing is ever sent to it."""
    return str(ipaddress.IPv6Address(b"\x01".ljust(8, b"\0") + _digest(key)[:8]))


def _digest(key: Key) -> bytes:
    return sha256(msgspec.json.encode(key)).digest()


def _quoted(text: str) -> str:
    return quote(text, safe=":")
