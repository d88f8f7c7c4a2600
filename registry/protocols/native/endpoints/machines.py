"""`/machines`: lists machines, begins and ends their maintenance, and removes them.

What a client sees and changes on a machine is limited to the services that its token
covers. As with drains, the replica catches up with all acknowledged writes before it
changes a machine.
"""

from collections.abc import Iterable
from functools import partial

from aiohttp import web
from msgspec import UNSET
from msgspec.structs import asdict

from registry.discovery.copies.coordinator import sync_findings
from registry.discovery.hidden_names import Sees
from registry.discovery.machines.listing import MachineList
from registry.discovery.machines.records import (
    MAX_AT_AN_ADDRESS,
    Machine,
    Record,
    as_one,
    is_maintenance,
    machines_known_as,
)
from registry.discovery.machines.writer import MachineWriter
from registry.discovery.reads import CONSISTENT
from registry.errors import (
    InvalidField,
    MemoryFull,
    NotPermitted,
    TooManyBytes,
    TooManyRegistrations,
    UnknownMachine,
)
from registry.http.access.grants import Permission
from registry.http.access.rules import Rule
from registry.http.answers import INDEX_HEADER, read_headers, struct_response
from registry.http.connections.request_queue import Priority
from registry.http.guard import seen_by, signed
from registry.http.reading.hosts import is_host
from registry.http.warnings import warn
from registry.model import Registration, Status
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import explained, options, orders, parameters
from registry.protocols.native.rules import READ_SOME
from registry.protocols.writes import Permissions
from registry.state.catalog.indexes import host_value
from registry.support.names.addresses import split_host_port
from registry.support.wording.enumerations import listed
from registry.wire.machines import (
    ListedMachine,
    Machines,
    MachineWithInstances,
    MachineWritten,
)
from registry.wire.versions import feature_is_off

MAX_NAMED = 5
_WIDER = "was written with a token for more services, and only such a token"

# The handlers restrict each write to the services of the client's token.
WRITE_MACHINE = Rule(Permission.REGISTER, is_local=True)


class MachinesApi(Endpoints):
    """Handlers for machines."""

    subject = "Machines"

    @Endpoint(
        "GET /machines",
        "The machines that have a record, or all machines, by name",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=(options.HOSTS, options.TROUBLED, *options.PAGE, *options.CONSISTENCY),
        answer=Machines,
        refused=problems.READ,
    )
    async def listed(self, request: web.Request) -> web.Response:
        """List machines by name."""
        page, consistency = options.services_options(request.rel_url)
        only_troubled = bool(options.TROUBLED.read(request.query))
        with_hosts = bool(options.HOSTS.read(request.query))
        provenance = await self._context.reach(consistency)
        headers = read_headers(self._context.catalog.index, provenance)
        machines = MachineList(self._context, seen_by(request))
        answer = Machines([])
        async for machine in machines.after(
            page.after, with_hosts=with_hosts, only_troubled=only_troubled
        ):
            if len(answer.machines) == page.limit:
                answer.next = host_value(answer.machines[-1].name)
                break
            summary = explained.machine_summary(machine)
            usage = await machines.usage(machine) if with_hosts else UNSET
            answer.machines.append(ListedMachine(**asdict(summary), usage=usage))
        return struct_response(answer, headers)

    @Endpoint(
        "GET /machines/{machine}",
        "One machine, with its checks and its instances",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=MachineWithInstances,
        refused=(*problems.READ, UnknownMachine),
    )
    async def machine(self, request: web.Request) -> web.Response:
        word = parameters.MACHINE.read(request)
        provenance = await self._context.reach(options.consistency(request.rel_url))
        machine, why = await self._find(word, seen_by(request)), self._context.why
        if not machine.records and not machine.instances:
            raise UnknownMachine(f"no machine has the name or address {word}")
        headers = read_headers(why.catalog.index, provenance)
        return struct_response(explained.machine_with_instances(machine, why), headers)

    @Endpoint(
        "PUT /machines/{machine}/maintenance",
        "Unlist your services on a machine, including later instances",
        rule=WRITE_MACHINE,
        body=orders.MAINTENANCE_SCHEMA,
        is_body_needed=False,
        example={"reason": "new kernel"},
        answer=MachineWritten,
        refused=(
            *problems.WRITE,
            *problems.BODY,
            TooManyRegistrations,
            TooManyBytes,
            MemoryFull,
        ),
    )
    async def begin_maintenance(self, request: web.Request) -> web.Response:
        """Begin a maintenance. The machine need not be known yet."""
        body = await self._context.read_explained_body(request)
        reason = signed(request, orders.maintenance(body, partial(warn, request)))
        machine, writer, deadline_s = await self._to_write(request)
        is_new = not machine.records and not machine.instances
        if is_new and split_host_port(machine.name) and not is_host(machine.name):
            raise InvalidField(
                f"{machine.name} has a port, but a machine is a name or a host: leave"
                " out the port, or take one address off the list with `registry drain`",
                field="machine",
            )
        word = parameters.MACHINE.read(request)
        records = writer.maintenance_of(word)
        index = await writer.begin_maintenance(records, reason, deadline_s=deadline_s)
        lane = self._context.pacer.lane("machines")
        covered = await writer.instances_under(records, lane)
        names = [name for r in records for name in (r.host, *r.machine)]
        known = {host_value(each) for each in (machine.name, *machine.addresses)}
        if left_out := sorted(known - set(map(host_value, names))):
            warn(
                request,
                f"the maintenance does not cover {', '.join(left_out)}, which only a"
                " token for fewer services has given: begin one for that, too",
            )
        name = records[0].machine[0] if len(records) == 1 else word
        if not covered:
            text = f"no instance that you may register is on {name} now"
            warn(request, f"{text}; the maintenance holds for those that come later")
        services = {each.registration.name for each in covered}
        await self._warn_of_services(request, word, services)
        return _written(name, index, instances=len(covered))

    async def _warn_of_services(
        self, request: web.Request, word: str, covered: Iterable[str]
    ) -> None:
        """Warn about the effects of a maintenance.

        The maintenance may leave a service without healthy instances. It may also miss
        some of the machine's services, because the client has no permission to register
        them.
        """
        sees, permissions = seen_by(request), Permissions(request)
        if empty := self._context.discovery.none_healthy(filter(sees, covered)):
            names = listed(empty, MAX_NAMED)
            warn(request, f"this datacenter now has no healthy instance of {names}")
        there = (await self._find(word, sees, is_bounded=False)).instances
        healthy = {i.registration.name for i in there if i.status == Status.HEALTHY}
        if others := sorted(name for name in healthy if not permissions.covers(name)):
            warn(
                request,
                f"calls to {listed(others, MAX_NAMED)} can still reach this machine: a"
                " maintenance covers only the services that your token may register",
            )

    @Endpoint(
        "DELETE /machines/{machine}/maintenance",
        "End the maintenance of a machine",
        rule=WRITE_MACHINE,
        answer=MachineWritten,
        refused=(*problems.WRITE, InvalidField),
    )
    async def end_maintenance(self, request: web.Request) -> web.Response:
        machine, writer, deadline_s = await self._to_write(request, is_bounded=False)
        word = parameters.MACHINE.read(request)
        records = list(filter(is_maintenance, writer.reached(word)))
        ended = await writer.remove(records, deadline_s=deadline_s)
        held = (record for record in machine.records if record.maintenance)
        _warn_of_remaining(request, writer, held, records, "a maintenance", "ends")
        if ended:
            self._warn_of_syncs(request, machine)
        return _written(machine.name, self._context.catalog.index, ended=ended)

    def _warn_of_syncs(self, request: web.Request, machine: Machine) -> None:
        """Warn if some of a machine's instances come from a sync that is not running.

        This is called after the machine's maintenance has ended. That lists those
        instances again, although their sync is not keeping them up to date.
        """
        catalog, now_ms = self._context.catalog, self._context.clock.wall_ms()
        copies = filter(None, (each.registration.copy for each in machine.instances))
        for name in sorted({copy.sync for copy in copies}):
            for found in sync_findings(catalog, name, now_ms, has_details=False):
                warn(request, found.text)

    @Endpoint(
        "DELETE /machines/{machine}",
        "Remove a machine with its checks and its maintenance. Its instances stay",
        rule=WRITE_MACHINE,
        answer=MachineWritten,
        refused=(*problems.WRITE, InvalidField, UnknownMachine),
    )
    async def remove(self, request: web.Request) -> web.Response:
        machine, writer, deadline_s = await self._to_write(request)
        if not machine.records:
            # No record was found among the services that the client may change. Search
            # again, among all services that it may discover. If a record exists there,
            # the client should get 403 (not permitted) instead of 404 (unknown
            # machine).
            machine = await self._find(machine.name, seen_by(request))
        if not machine.records:
            raise UnknownMachine(f"no machine has a record as {machine.name}")
        records = writer.reached(parameters.MACHINE.read(request))
        removed = await writer.remove(records, deadline_s=deadline_s)
        _warn_of_remaining(
            request, writer, machine.records, records, "a record", "removes"
        )
        return _written(machine.name, self._context.catalog.index, removed=removed)

    async def _to_write(
        self, request: web.Request, *, is_bounded: bool = True
    ) -> tuple[Machine, MachineWriter, float]:
        """Return the machine named in the path, a writer, and the write's deadline."""
        word, permissions = parameters.MACHINE.read(request), Permissions(request)
        permissions.permit_any()
        context, deadline_s = self._context, self._context.deadline_s()
        await context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
        if not context.catalog.rules.machines:
            advice = "machines need `registry upgrade finalize` first"
            raise feature_is_off(context.catalog.rules.schema, advice)
        writer = MachineWriter(
            context.catalog, context.registrar, permissions.services()
        )
        return (
            await self._find(word, permissions.covers, is_bounded=is_bounded),
            writer,
            deadline_s,
        )

    async def _find(self, word: str, sees: Sees, *, is_bounded: bool = True) -> Machine:
        """Find a machine by name or address.

        With ``is_bounded``, raise InvalidField if too many machines share the address.
        """
        catalog, lane = self._context.catalog, self._context.pacer.lane("machines")
        found = await machines_known_as(
            catalog, word, sees, lane, MAX_AT_AN_ADDRESS + 1
        )
        others = [one for one in found if host_value(one.name) != host_value(word)]
        if is_bounded and len(others) > MAX_AT_AN_ADDRESS:
            raise InvalidField(
                f"more than {MAX_AT_AN_ADDRESS} machines have the address {word}; name"
                f" one, such as {others[0].name}",
                field="machine",
            )
        return as_one(word, found)


def _warn_of_remaining(
    request: web.Request,
    writer: MachineWriter,
    seen: Iterable[Record],
    gone: list[Registration],
    what: str,
    verb: str,
) -> None:
    """Tell the client about the machine's records that its request did not remove.

    ``seen`` holds the machine's records that were found, and ``gone`` those that were
    removed. Each remaining record causes a warning.

    But if nothing was removed, and the client lacks the permission for one of the
    records, the request fails with NotPermitted.
    """
    ids = {record.service_id for record in gone}
    for r in (record.shown.registration for record in seen):
        if r.service_id in ids:
            continue
        text = f"{what} of {r.machine[0]} stays: it"
        if writer.may_change(r):
            warn(request, f"{text} also applies elsewhere, so name that machine")
        elif gone:
            warn(request, f"{text} {_WIDER} {verb} it")
        else:
            raise NotPermitted(f"{text} {_WIDER} {verb} it")


def _written(name: str, index: int, **counts: int) -> web.Response:
    return struct_response(MachineWritten(name, **counts), {INDEX_HEADER: str(index)})
