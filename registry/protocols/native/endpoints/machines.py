"""`/machines`: lists machines, begins and ends their maintenance, and removes them.

A client sees and changes only what concerns its own services. As with drains, the
replica catches up with all acknowledged writes before it changes a machine.
"""

from functools import partial

import orjson
from aiohttp import web
from msgspec.structs import replace

from registry.addresses import split_host_port
from registry.catalog.indexes import host_value
from registry.errors import InvalidField, NotPermitted, UnknownMachine, UpgradePending
from registry.http.access.grants import Right
from registry.http.answers import INDEX_HEADER, json_response, read_headers
from registry.http.guard import may
from registry.http.reading.hosts import is_host
from registry.http.warnings import warn
from registry.model import Status
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import explained, options, orders, parameters
from registry.protocols.writes import Rights
from registry.services.discovery import CONSISTENT
from registry.services.machines import (
    Machine,
    MachineWriter,
    Sees,
    machine_named,
    machines_known_as,
)

_WIDER = "was written with a token for more services, and only such a token"


class MachinesApi(Endpoints):
    """Handlers for machines."""

    @handles("GET /machines")
    async def listed(self, request: web.Request) -> web.Response:
        """List the machines that have a record, by name."""
        page, consistency = options.services_options(request.rel_url)
        only_troubled = options.TROUBLED.read(request.query)
        provenance = await self._context.reach(consistency)
        catalog, lane = self._context.catalog, self._context.pacer.lane("machines")
        headers = read_headers(catalog.index, provenance)
        names: set[str] = set()
        async for part in lane.slices(catalog.machine_records()):
            names.update(
                host_value(record.registration.machine[0])
                for record in part
                if not only_troubled or record.status is not Status.HEALTHY
            )
        found: list[dict[str, object]] = []
        document: dict[str, object] = {"machines": found}
        last = ""
        async for name in lane.paced(sorted(n for n in names if n > page.after)):
            machine = machine_named(catalog, name, _sees(request))
            is_left_out = only_troubled and machine.status is Status.HEALTHY
            if is_left_out or not machine.records:
                continue
            if len(found) == page.limit:
                document["next"] = last
                break
            found.append(explained.machine_summary(machine))
            last = name
        return json_response(orjson.dumps(document), headers)

    @handles("GET /machines/{machine}")
    async def machine(self, request: web.Request) -> web.Response:
        word = parameters.MACHINE.read(request)
        provenance = await self._context.reach(options.consistency(request.rel_url))
        machine, why = self._find(word, _sees(request)), self._context.why
        if not machine.records and not machine.instances:
            raise UnknownMachine(f"no machine has the name or address {word}")
        fields = explained.machine_fields(machine, why)
        fields["instances"] = explained.machine_instances(machine, why)
        headers = read_headers(why.catalog.index, provenance)
        return json_response(orjson.dumps(fields), headers)

    @handles("PUT /machines/{machine}/maintenance")
    async def begin_maintenance(self, request: web.Request) -> web.Response:
        """The body is optional. The machine need not be known yet."""
        body = await self._context.read_explained_body(request)
        reason = orders.maintenance(body, partial(warn, request))
        machine, writer, deadline_s = await self._to_write(request)
        is_new = not machine.records and not machine.instances
        if is_new and split_host_port(machine.name) and not is_host(machine.name):
            raise InvalidField(
                f"{machine.name} has a port, but a machine is a name or a host: leave"
                " out the port, or take one address off the list with `registry drain`",
                field="machine",
            )
        word = parameters.MACHINE.read(request)
        names = writer.names_for(word)
        index = await writer.begin_maintenance(word, reason, deadline_s=deadline_s)
        covers, catalog = Rights(request).covers, self._context.catalog
        guests = (i.registration for name in names for i in catalog.instances_on(name))
        count = len({guest.service_id for guest in guests if covers(guest.name)})
        known = {host_value(each) for each in (machine.name, *machine.addresses)}
        if left_out := sorted(known - set(map(host_value, names))):
            warn(
                request,
                f"the maintenance does not cover {', '.join(left_out)}, which only a"
                " token for fewer services has given: begin one for that, too",
            )
        machine = replace(machine, name=names[0])
        if not count:
            text = f"no instance that you may register is on {machine.name} now"
            warn(request, f"{text}; the maintenance holds for those that come later")
        return _written(machine, index, instances=count)

    @handles("DELETE /machines/{machine}/maintenance")
    async def end_maintenance(self, request: web.Request) -> web.Response:
        machine, writer, deadline_s = await self._to_write(request)
        own = {each.registration.service_id for each in writer.records(machine.name)}
        ended = await writer.end_maintenance(machine.name, deadline_s=deadline_s)
        if any(
            record.maintenance and record.shown.registration.service_id not in own
            for record in machine.records
        ):
            text = f"a maintenance of {machine.name} stays: it {_WIDER} ends it"
            if not ended:
                raise NotPermitted(text)
            warn(request, text)
        return _written(machine, self._context.catalog.index, ended=ended)

    @handles("DELETE /machines/{machine}")
    async def remove(self, request: web.Request) -> web.Response:
        """Its checks and its maintenance go; its instances stay."""
        machine, writer, deadline_s = await self._to_write(request)
        if not machine.records:
            # The client may read a record that it cannot change.
            machine = self._find(machine.name, _sees(request))
        if not machine.records:
            raise UnknownMachine(f"no machine has a record as {machine.name}")
        removed = await writer.remove(machine.name, deadline_s=deadline_s)
        if removed < len(machine.records):
            text = f"a record of {machine.name} stays: it {_WIDER} removes it"
            if not removed:
                raise NotPermitted(text)
            warn(request, text)
        return _written(machine, self._context.catalog.index, removed=removed)

    async def _to_write(
        self, request: web.Request
    ) -> tuple[Machine, MachineWriter, float]:
        """Return the machine in the path, the client's writer and the deadline."""
        word, rights = parameters.MACHINE.read(request), Rights(request)
        rights.permit_any()
        context, deadline_s = self._context, self._context.deadline_s()
        await context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
        if not context.catalog.rules.machines:
            raise UpgradePending("machines need `registry upgrade finalize` first")
        writer = MachineWriter(context.catalog, context.registrar, rights.services())
        return self._find(word, rights.covers), writer, deadline_s

    def _find(self, word: str, sees: Sees) -> Machine:
        found = machines_known_as(self._context.catalog, word, sees)
        if len(found) > 1:
            names = ", ".join(machine.name for machine in found)
            detail = f"several machines have the address {word}; name one: {names}"
            raise InvalidField(detail, field="machine")
        return found[0] if found else Machine(word, (), ())


def _sees(request: web.Request) -> Sees:
    return partial(may, request, Right.DISCOVER)


def _written(machine: Machine, index: int, **counts: int) -> web.Response:
    body = orjson.dumps({"name": machine.name, **counts})
    return json_response(body, {INDEX_HEADER: str(index)})
