"""Drain and undrain: an operator takes instances out of the list, and puts them back.

A drain names one registration, which may have ended already, or a host with all of its
instances. The drain is stored for the instance's address, so it survives restarts of
the service. Drain and undrain are both safe to repeat.

Ids and hosts are looked up in this replica's catalog. So the calling code must first
wait until the replica has applied every acknowledged write (``Discovery.reach``).
"""

import asyncio
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

import msgspec
import structlog

from registry.errors import (
    InternalRefusal,
    NotDrained,
    OutcomeUnknown,
    UnknownServiceId,
)
from registry.limits.quotas.shared_limits import Limit, service
from registry.model import Instance, Registration, ServiceId, Status
from registry.replication.context import ReplicaContext
from registry.state.catalog.causes.cause_kinds import is_unlisted
from registry.state.catalog.causes.cause_texts import UNDRAINED
from registry.state.catalog.commands import Drain, Key, Undrain
from registry.state.catalog.outcomes import Code
from registry.state.catalog.records import key_of
from registry.support.names.addresses import canonical_host
from registry.support.names.remote_names import datacenter_of
from registry.wire.advice import ADVICE

# The maximum number of addresses in one command. A larger command could be too large to
# forward to the leader, or stall the event loop when it is applied.
KEYS_AT_ONCE = 200
# How many commands are proposed concurrently. Proposed one by one, the commands for a
# large host could miss the deadline.
COMMANDS_AT_ONCE = 5
# The maximum number of machines in maintenance that a response names.
MAX_MACHINES = 5

_log = structlog.stdlib.get_logger("registry")


class DrainRequest(msgspec.Struct, frozen=True, gc=False):
    """The reason and time limit of a drain. With a limit of 0, it never expires."""

    reason: str = ""
    limit_seconds: float = 0.0


@dataclass(frozen=True, slots=True)
class Drained:
    """The result of a drain or undrain: the instance count and the last log index."""

    count: int
    index: int
    # If a host was named: the services that its instances belong to.
    services: frozenset[str] = frozenset()


class Drains:
    """Proposes drains and undrains. Raises like the registrar, and TooManyDrains."""

    def __init__(self, context: ReplicaContext) -> None:
        self._proposals = context.proposals
        self._propose_within = context.propose_within
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("drains")

    async def drain(
        self,
        service_id: ServiceId,
        request: DrainRequest,
        *,
        deadline_s: float,
        name: str = "",
        user: str = "",
    ) -> int:
        """Drain the instance of a registration; return the log index.

        If ``name`` is given, the registration must belong to that service. Raises
        UnknownServiceId unless the registration exists or has ended recently.
        """
        command = self._drain((self._key(service_id, name),), request)
        drained = await self._propose(command, deadline_s, user)
        if not drained.count:
            raise UnknownServiceId(f"the instance of {service_id} is gone")
        return drained.index

    async def undrain(
        self, service_id: ServiceId, *, deadline_s: float, name: str = ""
    ) -> int:
        """End the drain of an instance; return the log index. Raises NotDrained."""
        command = self._undrain((self._key(service_id, name),), service_id)
        undrained = await self._propose(command, deadline_s)
        if not undrained.count:
            text = f"the instance of {service_id} is not drained"
            raise NotDrained("; ".join((text, *self.still_held(service_id))))
        return undrained.index

    async def drain_host(
        self, host: str, request: DrainRequest, *, deadline_s: float
    ) -> Drained:
        """Drain all instances of a host. An error may leave some undrained."""
        keys = await self._at_host(host, self._catalog.instances.keys_of_host(host))
        commands = [self._drain(part, request) for part in _parts(keys)]
        drained = await self._propose_all(commands, deadline_s)
        _log.info("Host drained", host=host, instances=drained.count)
        return replace(drained, services=frozenset(name for name, *_ in keys))

    async def undrain_host(self, host: str, *, deadline_s: float) -> Drained:
        """End a host's drains and maintenances, even if the instances are gone."""
        drained = [key for key, _ in self._catalog.drains.all()]
        present = await self._at_host(host, self._catalog.instances.keys_of_host(host))
        keys = await self._at_host(host, drained)
        async for some in self._lane.slices(present):
            keys += filter(self._is_draining, some)
        keys = list(dict.fromkeys(keys))
        commands = [self._undrain(part) for part in _parts(keys)]
        undrained = await self._propose_all(commands, deadline_s)
        _log.info("Host undrained", host=host, instances=undrained.count)
        return replace(undrained, services=frozenset(name for name, *_ in keys))

    def still_held(self, service_id: str) -> list[str]:
        """Say what, besides a drain, keeps an instance off the list.

        That can be a rollback, or the maintenance of a machine.
        """
        registration = self._catalog.registration(service_id)
        if registration is None:
            return []
        if (instance := self._catalog.instance(service_id)) and is_unlisted(instance):
            return [f"{instance.cause}; see `registry canary {registration.name}`"]
        return _maintenances(self._catalog.machines.over(registration))

    async def still_held_at(self, host: str) -> list[str]:
        """Like ``still_held``, for a host and all of its instances."""
        catalog = self._catalog
        records = catalog.machines.find(host)
        kinds: dict[tuple[str, ...], Registration] = {}
        async for key in self._lane.paced(catalog.instances.keys_of_host(host)):
            for r in (each.registration for each in catalog.instances_at(key)):
                kinds[r.name, *r.machine] = r
        async for registration in self._lane.paced(kinds.values()):
            records += catalog.machines.over(registration)
        return _maintenances(records)

    async def datacenters_at(self, host: str) -> list[str]:
        """Return the other datacenters that have an instance on this host."""
        wanted, found = canonical_host(host), set()
        async for name in self._lane.paced(self._catalog.instances.remote_names.all()):
            service = self._catalog.instances.service(name)
            if service is not None and any(key[1] == wanted for key in service.shown):
                found.add(datacenter_of(name))
        return sorted(found)

    def others_at(self, service_id: ServiceId) -> int:
        """Count the other instances at this address. A drain covers them, too."""
        own = self._catalog.registration(service_id)
        return 0 if own is None else self._catalog.count_at(key_of(own)) - 1

    async def _at_host(self, host: str, keys: list[Key]) -> list[Key]:
        """Return the addresses in ``keys`` that have exactly this host.

        The catalog's host index can return further addresses, because it ignores letter
        case in the scope of an IPv6 address (the part after `%`).
        """
        wanted = canonical_host(host)
        found: list[Key] = []
        async for part in self._lane.slices(keys):
            found += [key for key in part if canonical_host(key[1]) == wanted]
        return found

    def _is_draining(self, key: Key) -> bool:
        instances = self._catalog.instances_at(key)
        return any(instance.status is Status.DRAINING for instance in instances)

    def _key(self, service_id: ServiceId, name: str) -> Key:
        registration = self._catalog.last_holder(service_id)
        if registration is None or name not in ("", registration.name):
            raise UnknownServiceId(f"no registration has the id {service_id}")
        return key_of(registration)

    def _drain(self, keys: tuple[Key, ...], request: DrainRequest) -> Drain:
        return Drain(
            keys=keys,
            reason=request.reason,
            at_ms=self._clock.wall_ms(),
            limit_seconds=request.limit_seconds,
        )

    def _undrain(self, keys: tuple[Key, ...], service_id: str = "") -> Undrain:
        return Undrain(
            keys=keys,
            cause=UNDRAINED,
            at_ms=self._clock.wall_ms(),
            service_id=ServiceId(service_id),
        )

    async def _propose_all(
        self, commands: Sequence[Drain | Undrain], deadline_s: float
    ) -> Drained:
        count, index = 0, self._catalog.index
        for start in range(0, len(commands), COMMANDS_AT_ONCE):
            group = commands[start : start + COMMANDS_AT_ONCE]
            proposals = (self._propose(command, deadline_s) for command in group)
            for done in await asyncio.gather(*proposals, return_exceptions=True):
                if isinstance(done, BaseException):
                    raise done
                count, index = count + done.count, max(index, done.index)
        return Drained(count, index)

    async def _propose(
        self, command: Drain | Undrain, deadline_s: float, user: str = ""
    ) -> Drained:
        try:
            if isinstance(command, Drain):
                thing = service(command.keys[0][0])
                proposed = await self._propose_within(
                    Limit.DRAINS, user, thing, command, deadline_s
                )
            else:
                proposed = await self._proposals.propose(command, deadline_s=deadline_s)
        except OutcomeUnknown as error:
            raise OutcomeUnknown(
                "no answer by the deadline: the command may yet take effect; "
                "a retry is safe"
            ) from error
        items = proposed.outcome.items or (proposed.outcome.code,)
        if Code.INTERNAL_REFUSAL in items:
            raise InternalRefusal("refused: internal_refusal")
        return Drained(items.count(Code.OK), proposed.index)


def _parts(keys: list[Key]) -> list[tuple[Key, ...]]:
    starts = range(0, len(keys), KEYS_AT_ONCE)
    return [tuple(keys[start : start + KEYS_AT_ONCE]) for start in starts]


def _maintenances(records: Iterable[Instance]) -> list[str]:
    names = {r.registration.machine[0] for r in records if r.status is Status.DRAINING}
    return [
        f"machine {name} is in maintenance, which keeps its instances off the list: "
        + ADVICE["machine_draining"].format(machine=shlex.quote(name))
        for name in sorted(names)[:MAX_MACHINES]
    ]
