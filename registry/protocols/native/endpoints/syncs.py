"""`/syncs`: the API that `registry sync` uses.

A sync is a process that registers instances from another source, such as Kubernetes.
These registrations are called copies. The handlers check that the client may register
the sync's services.
"""

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from heapq import nsmallest

import msgspec
from aiohttp import web
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from registry.diagnosis.barred_names import barred_warnings
from registry.discovery.copies.coordinator import SyncWriter, sync_metrics
from registry.discovery.copies.reservations import NO_ROOM, NameReserver
from registry.discovery.machines.records import maintenance_warnings
from registry.discovery.reads import CONSISTENT
from registry.errors import (
    BadRequest,
    CatalogFull,
    InvalidField,
    LinkToItself,
    MembersUnknown,
    NotPermitted,
    SelfRegistered,
    ServiceIdTaken,
    SyncHeld,
    SyncNameTaken,
    TooManySyncs,
    UnknownService,
    UnknownSync,
    UpgradePending,
)
from registry.http.access.grants import Permission
from registry.http.access.rules import Rule
from registry.http.answers import INDEX_HEADER, read_headers, struct_response
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, permit
from registry.http.warnings import Warn, warn
from registry.model import RegistrationRequest, ServiceName
from registry.protocols.frontend import Context
from registry.protocols.hidden_values import is_written_back
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import export, options, parameters, syncs
from registry.protocols.native.rules import ALL, DECLARE
from registry.protocols.registrations.registration import Terms
from registry.protocols.writes import Permissions, with_secrets
from registry.state.catalog import limits
from registry.state.catalog.commands import Fence
from registry.support.names.addresses import host_port
from registry.support.names.remote_names import datacenter_of, is_remote
from registry.wire import syncs as wire
from registry.wire.fields import invalid
from registry.wire.syncs import CopyRemark
from registry.wire.versions import feature_is_off

MAX_WARNINGS = 10
# These errors reject only one copy in a request. Any other error fails the whole
# request.
_OF_ONE = (BadRequest, CatalogFull, NotPermitted, SelfRegistered, ServiceIdTaken)


class SyncsApi(Endpoints):
    """Handlers for syncs and their copies."""

    subject = "Syncs"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        context.metrics.register_families(
            lambda: sync_metrics(context.catalog, context.clock.wall_ms())
        )

    @Endpoint(
        "GET /syncs",
        "All syncs with their states and problems",
        rule=ALL,
        priority=Priority.COSTLY,
        takes=(*options.PAGE, *options.CONSISTENCY),
        answer=wire.Syncs,
        refused=problems.READ,
    )
    async def listed(self, request: web.Request) -> web.Response:
        page, consistency = options.services_options(request.rel_url)
        provenance = await self._context.reach(consistency)
        catalog, now_ms = self._context.catalog, self._context.clock.wall_ms()
        names, after = _page_of(catalog.syncs.names(), page)
        found = [syncs.sync_of(catalog, name, now_ms) for name in names]
        answer = wire.Syncs(found, next=after)
        return struct_response(answer, read_headers(catalog.index, provenance))

    @Endpoint(
        "PUT /syncs/{sync}",
        "The heartbeat that takes or keeps a sync. Send it every 5 seconds",
        rule=Rule(Permission.REGISTER, is_routine=True),
        body=syncs.REPORT_SCHEMA,
        example={"kind": "inventory", "holder": "vm-1/4711", "ttl_seconds": 3600},
        answer=wire.SyncTerm,
        refused=(
            *problems.WRITE,
            *problems.BODY,
            SyncNameTaken,
            TooManySyncs,
            LinkToItself,
            UpgradePending,
            MembersUnknown,
        ),
    )
    async def report(self, request: web.Request) -> web.Response:
        """Handle a sync's heartbeat, and tell the sender whether it runs the sync.

        Several processes can be started for the same sync, but one of them runs it at a
        time. If another process is running the sync, the response has ``term`` 0. That
        tells the sender that it is a standby.
        """
        _permit(request)
        body = await self._context.read_explained_body(request)
        is_link = is_remote(parameters.SYNC.read(request))
        report = syncs.report(body, partial(warn, request), is_link=is_link)
        await self._context.reach()
        await self._admit_link(request, report.identity)
        writer = self._writer(request)
        term, record = await writer.report(report), writer.record()
        answer = wire.SyncTerm(
            term=term,
            holder=record.report.holder if record else "",
            checksum=writer.checksum(),
            problems=[*writer.problems],
            keeps_machines=True,
            names_checksum=self._names(request).checksum(),
        )
        return self._written(answer)

    @Endpoint(
        "DELETE /syncs/{sync}",
        "Remove a sync that has stopped, with all its copies",
        rule=Rule(Permission.REGISTER, is_local=True),
        takes=(options.FORCE,),
        answer=wire.SyncRemoved,
        refused=(*problems.WRITE, InvalidField, UnknownSync, SyncHeld, TooManySyncs),
    )
    async def remove(self, request: web.Request) -> web.Response:
        grant = judged_grant(request)
        removed = await self._writer(request).remove(
            is_admin=grant is not None and grant.is_admin,
            force=bool(options.FORCE.read(request.query)),
        )
        await self._names(request).release_all()
        return self._written(wire.SyncRemoved(parameters.SYNC.read(request), removed))

    @Endpoint(
        "GET /syncs/{sync}/copies",
        "The copies of a sync",
        rule=Rule(Permission.REGISTER),
        priority=Priority.COSTLY,
        takes=(*options.PAGE, *options.CONSISTENCY),
        answer=wire.Copies,
        refused=problems.READ,
    )
    async def copies(self, request: web.Request) -> web.Response:
        page, consistency = options.services_options(request.rel_url)
        provenance = await self._context.reach(consistency)
        writer, catalog = self._writer(request), self._context.catalog
        writer.record()
        ids, after = _page_of(writer.copies(), page)
        found = [
            wire.Copy(
                service_id=r.service_id,
                service_name=r.name,
                host=r.host,
                port=r.port,
                origin=r.copy.origin,
                digest=r.copy.digest,
                trouble=r.copy.trouble,
                machine=r.machine,
                waiting=r.service_id in catalog.copies.waiting,
                leader=export.leader_fields(r),
            )
            for r in map(catalog.copies.get, ids)
            if r and r.copy
        ]
        answer = wire.Copies(found, next=after)
        return struct_response(answer, read_headers(catalog.index, provenance))

    @Endpoint(
        "POST /syncs/{sync}/copies",
        "Write and remove copies, as the holder of the sync",
        rule=Rule(Permission.REGISTER),
        priority=Priority.BATCH,
        body=syncs.CHANGES_SCHEMA,
        example={"term": 1280, "step": 1, "remove": ["db-1"]},
        answer=wire.CopyRemarks,
        refused=(*problems.WRITE, *problems.BODY, SyncHeld),
    )
    async def write(self, request: web.Request) -> web.Response:
        body = await self._large_body(request)
        fence, items, ids, crashed = syncs.changes(body, partial(warn, request))
        writer = self._writer(request)
        await writer.demand_holder(fence)
        remarks = await self._put_all(request, writer, items, fence)
        for service_id, why in (await writer.end_copies(fence, ids, crashed)).items():
            remarks.append(CopyRemark(service_id, code=NotPermitted.code, detail=why))
        return self._written(wire.CopyRemarks(remarks))

    @Endpoint(
        "POST /syncs/{sync}/preview",
        "Check copies without writing them",
        rule=Rule(Permission.REGISTER, is_routine=True),
        priority=Priority.BATCH,
        body=syncs.PREVIEW_SCHEMA,
        example={"put": []},
        answer=wire.CopyRemarks,
        refused=(
            *problems.READ,
            *problems.BODY,
            TooManySyncs,
            LinkToItself,
            UpgradePending,
            MembersUnknown,
        ),
    )
    async def preview(self, request: web.Request) -> web.Response:
        body = await self._large_body(request)
        items, identity = syncs.preview(body, partial(warn, request))
        await self._context.reach()
        await self._admit_link(request, identity)
        writer = self._writer(request)
        writer.record()
        remarks = await self._put_all(request, writer, items, None)
        return self._written(wire.CopyRemarks(remarks))

    @Endpoint(
        "GET /syncs/{sync}/names",
        "The names that a sync has reserved, each for one namespace",
        rule=Rule(Permission.REGISTER),
        priority=Priority.COSTLY,
        takes=(*options.PAGE, *options.CONSISTENCY),
        answer=wire.ReservedNames,
        refused=problems.READ,
    )
    async def names(self, request: web.Request) -> web.Response:
        page, consistency = options.services_options(request.rel_url)
        provenance = await self._context.reach(consistency)
        self._writer(request).record()
        owners = self._names(request).owners()
        names, after = _page_of(owners, page)
        found = [wire.ReservedName(name, owners[ServiceName(name)]) for name in names]
        answer = wire.ReservedNames(found, next=after)
        headers = read_headers(self._context.catalog.index, provenance)
        return struct_response(answer, headers)

    @Endpoint(
        "POST /syncs/{sync}/names",
        "Reserve names that are free, as the holder of the sync",
        rule=Rule(Permission.REGISTER),
        priority=Priority.BATCH,
        body=syncs.NAMES_SCHEMA,
        example={
            "term": 1280,
            "step": 1,
            "names": [{"service_name": "web", "owner": "production"}],
        },
        answer=wire.NamesReserved,
        refused=(*problems.WRITE, *problems.BODY, SyncHeld),
    )
    async def reserve(self, request: web.Request) -> web.Response:
        body = await self._large_body(request)
        if is_remote(parameters.SYNC.read(request)):
            raise invalid("sync", "is a link, and links reserve no names")
        fence, owners = syncs.names(body, partial(warn, request))
        await self._writer(request).demand_holder(fence)
        has_room = await self._names(request).reserve(fence, owners)
        return self._written(wire.NamesReserved(problems=[] if has_room else [NO_ROOM]))

    @Endpoint(
        "DELETE /syncs/{sync}/names/{service_name}",
        "Release a reserved name, or give it to another namespace",
        rule=DECLARE,
        takes=(options.NEW_OWNER,),
        answer=wire.ReservedName,
        refused=(*problems.WRITE, InvalidField, UnknownService),
    )
    async def release(self, request: web.Request) -> web.Response:
        """End the reservation of a service name, or hand it to a new owner.

        A sync reserves a service name for the namespace that first uses the name.

        The client needs the permission to register that service. It must also be
        allowed to run the sync that the path names.
        """
        name = parameters.NAME.read(request)
        to = options.NEW_OWNER.read(request.query) or ""
        await self._context.reach(CONSISTENT)
        self._writer(request).record()
        await self._names(request).release(name, to)
        return self._written(wire.ReservedName(name, owner=to))

    async def _put_all(
        self,
        request: web.Request,
        writer: SyncWriter,
        items: Sequence[syncs.Item],
        fence: Fence | None,
    ) -> list[CopyRemark]:
        """Store the registrations (copies) that a sync has sent.

        ``fence`` identifies the sync's current process and request. It is None for a
        preview: the copies are then validated, but not stored.
        """
        context, permissions = self._context, Permissions(request)
        name, deadline_s = parameters.SYNC.read(request), context.deadline_s()
        terms, peer = Terms(context.registrar.settings), request.remote or ""

        async def put(item: syncs.Item) -> CopyRemark:
            remark = CopyRemark(item.service_id)
            warnings: list[str] = []
            try:
                copy = syncs.copy_of(item, name, warnings.append, peer, terms)
                permissions.permit(copy.name)
                if why := writer.forbidden(item.service_id):
                    raise NotPermitted(why)
                # A link's copies have names such as `shop@west`, so they cannot clash
                # with our own services.
                if is_remote(name):
                    await context.registrar.register_copy(
                        copy, fence, deadline_s=deadline_s, user=permissions.user
                    )
                    return replace(remark, warnings=warnings[:MAX_WARNINGS] or UNSET)
                if is_written_back(copy):
                    copy = await with_secrets(
                        copy, context, permissions, warnings.append, deadline_s
                    )
                warnings += self._copied_twice(name, copy)
                is_new = context.catalog.copies.get(item.service_id) is None
                waits = await context.registrar.register_copy(
                    permissions.confined(copy),
                    fence,
                    deadline_s=deadline_s,
                    permissions=permissions.if_narrow(),
                    user=permissions.user,
                )
                made = context.catalog.copies.get(item.service_id)
                warnings += barred_warnings(made)
                warnings += maintenance_warnings(context.catalog, made)
            except _OF_ONE as error:
                return replace(remark, code=error.code, detail=error.detail)
            if waits:
                remark = _waiting(request, item, warnings.append, is_new)
            return replace(remark, warnings=warnings[:MAX_WARNINGS] or UNSET)

        results = await asyncio.gather(*map(put, items), return_exceptions=True)
        remarks = []
        for result in results:
            if isinstance(result, BaseException):
                raise result
            if result.code or result.waiting or result.warnings:
                remarks.append(result)
        return remarks

    async def _admit_link(self, request: web.Request, identity: str) -> None:
        """Raise an error if this cluster cannot accept a link to another datacenter.

        For any other kind of sync, do nothing.
        """
        context, name = self._context, parameters.SYNC.read(request)
        if not is_remote(name):
            return
        if datacenter_of(name) == context.config.consul.datacenter:
            raise LinkToItself(
                f"{datacenter_of(name)} is the name of this datacenter: give the other"
                " one another name, or change the setting consul.datacenter here"
            )
        if identity and identity == context.discovery.cluster_id():
            raise LinkToItself(
                f"the source of the link {name} is this very cluster: --from must name"
                " replicas of the other datacenter, and --url ours"
            )
        if not context.catalog.rules.links:
            await context.reach(CONSISTENT)
        if not context.catalog.rules.links:
            advice = "links work after `registry upgrade finalize`"
            raise feature_is_off(context.catalog.rules.schema, advice)
        is_new = name not in context.catalog.syncs.records
        if is_new and len(context.catalog.failovers.datacenters()) >= limits.MAX_LINKS:
            raise TooManySyncs(
                f"there are {limits.MAX_LINKS} links already:"
                " `registry sync remove` makes room"
            )

    def _copied_twice(self, name: str, copy: RegistrationRequest) -> list[str]:
        catalog = self._context.catalog
        keys = catalog.instances.keys_of(copy.name, copy.host, copy.port)
        shown = map(catalog.shown, keys)
        return [
            f"the sync {other.sync} also lists {host_port(copy.host, copy.port)}. If"
            f" this one replaces it, run `registry sync remove {other.sync}`"
            for instance in shown
            if instance and (other := instance.registration.copy) and other.sync != name
        ]

    def _writer(self, request: web.Request) -> SyncWriter:
        permissions, grant = Permissions(request), judged_grant(request)
        _permit(request)
        is_link = is_remote(parameters.SYNC.read(request))
        return SyncWriter(
            self._context,
            self._context.discovery,
            parameters.SYNC.read(request),
            client=grant.name if grant else "",
            covers=(lambda _: True) if is_link else permissions.covers,
            permissions=() if is_link else permissions.services(),
            deadline_s=self._context.deadline_s(),
        )

    def _names(self, request: web.Request) -> NameReserver:
        return NameReserver(
            self._context,
            parameters.SYNC.read(request),
            covers=Permissions(request).covers,
            deadline_s=self._context.deadline_s(),
        )

    async def _large_body(self, request: web.Request) -> bytes:
        _permit(request)
        max_bytes = limits.MAX_COPIES_BYTES
        rule = f"the copies of one request may have at most {max_bytes} bytes"
        return await self._context.read_large_body(request, max_bytes, rule)

    def _written(self, answer: msgspec.Struct) -> web.Response:
        headers = {INDEX_HEADER: str(self._context.catalog.index)}
        return struct_response(answer, headers)


def _waiting(
    request: web.Request, item: syncs.Item, noted: Warn, is_new: bool
) -> CopyRemark:
    """Tell a sync that one of its copies is waiting, and is not listed.

    A copy waits if its instance has also registered itself. The copy is stored, but
    stays unlisted while the instance's own registration exists.

    What the response says depends on the client:

    - A current client gets just the field ``waiting``.
    - A client of release 0.3.0 does not know that field, so it also gets the error code
      `self_registered`.
    - An old `registry sync` gets that code only if the copy is new. Every released
      `registry sync` takes any error code for a refusal, and removes its stored copy.
      That copy could then not be listed again later.
    """
    remark = CopyRemark(item.service_id, waiting=True)
    # This client sent `machine`, so it also understands `waiting`. Release 0.4.0 added
    # both fields.
    if item.machine is not None:
        return remark
    detail = "the instance has registered itself, and needs no copy"
    if not is_new and request.headers.get("User-Agent") == "registry-sync":
        noted(detail)
        return remark
    return replace(remark, code=SelfRegistered.code, detail=detail)


def _permit(request: web.Request) -> None:
    """Raise NotPermitted unless the client may run the sync in the path.

    A link needs the permission `link` for its datacenter. Any other sync needs
    `register` for at least one service.
    """
    if datacenter := datacenter_of(parameters.SYNC.read(request)):
        permit(request, Permission.LINK, datacenter)
    else:
        Permissions(request).permit_any()


def _page_of(
    names: Iterable[str], page: options.Page
) -> tuple[list[str], str | UnsetType]:
    """Return the names for one response, and the field ``next`` if there are more."""
    found = nsmallest(page.limit + 1, (name for name in names if name > page.after))
    return found[: page.limit], found[-2] if len(found) > page.limit else UNSET
