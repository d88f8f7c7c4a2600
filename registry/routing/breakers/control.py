"""How operators see breakers, force them open or closed, and reset them.

The leader's outlier detection does not change a forced breaker until its time limit is
over. Each change, by the leader or an operator, names the epoch that it is based on:
the log position of the breaker's last transition. So the second of two concurrent
changes is refused. The operator normally does not notice, as the request is retried a
few times with the new epoch.

Instances are looked up in this replica's catalog. So the calling code must first wait
until that catalog holds every write that was acknowledged before the request
(``Discovery.reach``).
"""

from dataclasses import dataclass
from enum import StrEnum
from heapq import nsmallest

import structlog
from msgspec.structs import replace

from registry.errors import (
    BreakerChanged,
    InternalRefusal,
    OutcomeUnknown,
    UnknownInstance,
    UnknownService,
)
from registry.limits.budgets.pacer import SLICE
from registry.model import Breaker, BreakerState, Instance, ServiceName
from registry.ports import Applied
from registry.replication.context import ReplicaContext
from registry.state.catalog.causes.cause_texts import BreakerCause, with_reason
from registry.state.catalog.commands import Key, SetBreaker
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import key_of
from registry.support.names.addresses import host_port, split_host_port
from registry.support.names.parts import Part

# How many times an operator's command (open, close or reset) is tried if the breaker
# keeps changing concurrently.
TRIES = 4

_SHOWN_CHARS = 300
_log = structlog.stdlib.get_logger("registry")


class BreakerAction(StrEnum):
    FORCE_OPEN = "force-open"
    FORCE_CLOSED = "force-closed"
    RESET = "reset"


_STATES = {
    BreakerAction.FORCE_OPEN: (BreakerState.FORCED_OPEN, BreakerCause.FORCED_OPEN),
    BreakerAction.FORCE_CLOSED: (BreakerState.DISABLED, BreakerCause.FORCED_CLOSED),
    BreakerAction.RESET: (BreakerState.CLOSED, BreakerCause.RESET),
}


@dataclass(frozen=True, slots=True)
class Order:
    """An operator's order to force a breaker open or closed, or to reset it.

    If ``limit_seconds`` is 0, a forced state lasts until the breaker is reset.
    """

    action: BreakerAction
    reason: str = ""
    limit_seconds: float = 0.0


@dataclass(frozen=True, slots=True)
class BreakerWanted:
    """A query for breakers: filters, and which part of the list to return.

    The result has at most ``limit`` breakers. It begins after the instance key
    ``after``.
    """

    # List only the breakers of this service; if empty, those of all services.
    service: str = ""
    # List only the breakers in this state; if None, those that are not closed.
    state: BreakerState | None = None
    # If True, also list the closed breakers that have been open in the past.
    every: bool = False
    after: Key | None = None
    limit: int = 1_000
    part: Part | None = None

    def matches(self, key: Key, breaker: Breaker) -> bool:
        if self.service and key[0] != self.service:
            return False
        if self.part and not self.part.has(key[0]):
            return False
        if self.after is not None and key <= self.after:
            return False
        if self.state is not None:
            return breaker.state is self.state
        return self.every or breaker.state is not BreakerState.CLOSED


@dataclass(frozen=True, slots=True)
class BreakersAnswer:
    """One part of the list of instances with their breakers.

    The list is sorted by service, host and port.
    """

    index: int
    instances: tuple[Instance, ...]
    # Where the next part of the list starts; None if this is the last part.
    next: Key | None


@dataclass(frozen=True, slots=True)
class Ordered:
    """An instance with its changed breaker, and the log index of the change."""

    instance: Instance
    index: int


class BreakerControl:
    """Lists and changes breakers.

    A method that changes a breaker may raise NotReplicated or OutcomeUnknown.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._proposals = context.proposals
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("lists of breakers")

    async def listed(self, wanted: BreakerWanted) -> BreakersAnswer:
        """List the breakers in this replica's catalog."""
        page = await self._page(wanted)
        following = page[wanted.limit - 1] if len(page) > wanted.limit else None
        shown = (self._catalog.shown(key) for key in page[: wanted.limit])
        # An instance may have ended while ``_page`` was collecting the instance keys.
        instances = tuple([i for i in shown if i is not None and i.breaker is not None])
        return BreakersAnswer(self._catalog.index, instances, following)

    async def order(
        self, name: ServiceName, instance: str, order: Order, *, deadline_s: float
    ) -> Ordered:
        """Force open, force closed or reset the breaker of an instance.

        ``instance`` is a service id or HOST:PORT. A breaker that is already in the
        requested state gets the new reason and time limit. Raises UnknownService,
        UnknownInstance, or BreakerChanged.
        """
        key = self._key(name, instance)
        for _ in range(TRIES):
            shown = self._shown(key)
            if order.action is BreakerAction.RESET and _is_reset(shown.breaker):
                return Ordered(shown, self._catalog.index)
            command = _command(key, shown, order, self._clock.wall_ms())
            proposed = await self._propose(command, deadline_s)
            if proposed is not None:
                _log.info(
                    "Breaker set by hand",
                    service_name=name,
                    instance=host_port(key[1], key[2]),
                    state=command.state.value,
                    cause=command.cause,
                )
                made = replace(shown, breaker=_breaker(command, proposed.position))
                return Ordered(made, proposed.index)
        raise BreakerChanged(f"the breaker changed {TRIES} times meanwhile; look again")

    async def _page(self, wanted: BreakerWanted) -> list[Key]:
        """Return the instance keys for one response, plus one extra if more follow."""
        page: list[Key] = []
        # Each batch of instance keys is sorted together with the result so far. A batch
        # is larger than the result, so that this repeated sorting stays cheap.
        size = wanted.limit + SLICE
        async for part in self._lane.slices(list(self._catalog.breakers), size):
            found = [key for key in part if self._is_wanted(key, wanted)]
            page = nsmallest(wanted.limit + 1, [*page, *found])
        return page

    def _is_wanted(self, key: Key, wanted: BreakerWanted) -> bool:
        shown = self._catalog.shown(key)
        breaker = None if shown is None else shown.breaker
        return breaker is not None and wanted.matches(key, breaker)

    def _key(self, name: ServiceName, instance: str) -> Key:
        registration = self._catalog.registration(instance)
        if registration is not None and registration.name == name:
            return key_of(registration)
        place = split_host_port(instance)
        instances = self._catalog.instances
        if place is not None and (keys := instances.keys_of(name, *place)):
            return keys[0]
        if not self._catalog.counts(name)[0]:
            raise UnknownService(f"no instance of {name} is registered")
        raise UnknownInstance(f"{name} has no instance {instance[:_SHOWN_CHARS]}")

    def _shown(self, key: Key) -> Instance:
        shown = self._catalog.shown(key)
        if shown is None:
            raise UnknownInstance(
                f"{key[0]} no longer has an instance {host_port(key[1], key[2])}"
            )
        return shown

    async def _propose(
        self, command: SetBreaker, deadline_s: float
    ) -> Applied[Outcome] | None:
        """Propose a change; return None if the breaker or instance has changed."""
        try:
            proposed = await self._proposals.propose(command, deadline_s=deadline_s)
        except OutcomeUnknown as error:
            raise OutcomeUnknown(
                "no answer by the deadline: the breaker may still change; a retry is"
                " safe"
            ) from error
        match proposed.outcome.code:
            case Code.OK:
                return proposed
            case Code.STALE_GENERATION | Code.UNKNOWN_SERVICE_ID:
                return None
            case code:
                raise InternalRefusal(f"refused: {code.name.lower()}")


def _command(key: Key, shown: Instance, order: Order, at_ms: int) -> SetBreaker:
    state, what = _STATES[order.action]
    former = shown.breaker
    forced = order.action is not BreakerAction.RESET
    return SetBreaker(
        key=key,
        generation=shown.registration.generation,
        epoch=shown.epoch,
        state=state,
        cause=with_reason(what, order.reason),
        ejections=former.ejections if former is not None and forced else 0,
        limit_ms=round(order.limit_seconds * 1_000) if forced else 0,
        at_ms=at_ms,
    )


def _breaker(command: SetBreaker, position: int) -> Breaker:
    return Breaker(
        command.state,
        command.cause,
        command.at_ms,
        position,
        ejections=command.ejections,
        limit_ms=command.limit_ms,
    )


def _is_reset(breaker: Breaker | None) -> bool:
    return breaker is None or (
        breaker.state is BreakerState.CLOSED and not breaker.ejections
    )
