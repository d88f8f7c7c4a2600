"""`registry import` from the earlier registry: it repeats here what happens there.

    look: copy new services, end those that left     renew: keep copied leases alive

A service proves here that it lives with its first heartbeat or passing check. Until
then its lease is renewed for it, even if the earlier registry cannot be reached or has
forgotten it, but then for ten minutes at most.
"""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from urllib.parse import quote

import msgspec

from registry.client import (
    Instance,
    Refused,
    RegistryError,
    Unavailable,
    UnknownServiceId,
)
from registry.client.asking.asker import Asker
from registry.client.asking.transport import FAILURES, HttpTransport, Transport
from registry.client.credentials import Authorization
from registry.commands.importing.earlier import (
    DETAILS,
    Earlier,
    Found,
    Sightings,
    for_each,
    without_replaced,
)

AGENT = {"User-Agent": "registry-import"}
# What became of a registration.
COPIED, KNOWN, ENDED, REFUSED, LEFT = "copied", "known", "ended", "refused", "left"
LOOK_EVERY_S = 2.0
# For an earlier registry that does not answer, or no longer lists a service.
PATIENCE_S = 600.0
RETRY_REFUSED_S = 30.0
RENEWALS_PER_LEASE = 3
ANSWER_S = 10.0
PROBE_S = 2.0
LEASE_EXPIRED = "lease_expired"
ADDRESS_DENIED = "address_denied"
WITHOUT_NAMED_CHECKS = "without its named checks: its service must register again"


@dataclass(frozen=True, slots=True)
class Arrival:
    """A registration of the earlier registry, and what became of it here."""

    found: Found
    result: str
    note: str = ""
    # The log index of the last proof of life here.
    index: int = 0


class _Lease(msgspec.Struct):
    ttl_seconds: float = 0.0
    renewed_index: int = 0


class _State(msgspec.Struct):
    """The answer to ``GET /instances/{id}``."""

    service_name: str
    status: str
    cause: str = ""
    lease: _Lease = msgspec.field(default_factory=_Lease)


class Arrivals:
    """The registry that services move to.

    They are registered under the same ids. A client that sends its heartbeats here
    after the switch is known by its id, so every id must be there. What this registry
    cannot hold of a registration is left out and reported. What has ended here stays
    ended.
    """

    def __init__(
        self, urls: list[str], transport: Transport, *, health_endpoint: str
    ) -> None:
        """``health_endpoint`` is for services without a known one, if they answer."""
        self._asker = Asker(urls, transport, timeout_s=ANSWER_S)
        self._transport = transport
        self._health_endpoint = health_endpoint

    async def copy(self, found: Found) -> Arrival:
        """Make sure that a registration is here. Raises Unavailable."""
        try:
            state = await self._state(found.service_id)
            if state is None:
                return await self._register(found)
            if state.service_name != found.name:
                note = f"the id belongs to {state.service_name} here"
                return Arrival(found, REFUSED, note)
            if state.status != "gone":
                return Arrival(found, KNOWN, index=state.lease.renewed_index)
            if not state.cause.startswith(LEASE_EXPIRED) or not found.is_fresh:
                return Arrival(found, ENDED, f"ended here: {state.cause}")
            return Arrival(found, COPIED, index=await self._renew(found.service_id))
        except Refused as error:
            return Arrival(found, REFUSED, str(error))

    async def renew(self, service_id: str, index: int) -> tuple[int, float]:
        """Renew the lease unless the service has proved its life since ``index``.

        Returns the index of the renewal, and the TTL in seconds. Index 0 means that the
        service no longer needs us: it has sent a heartbeat here, passed a check,
        or ended.
        """
        state = await self._state(service_id)
        if state is None or state.status == "gone" or not state.lease.ttl_seconds:
            return 0, 0.0
        if state.lease.renewed_index > index:
            return 0, 0.0
        try:
            return await self._renew(service_id), state.lease.ttl_seconds
        except UnknownServiceId:
            return 0, 0.0

    async def end(self, service_id: str) -> None:
        """Deregister a service, if it is still there."""
        path = f"/deregister/{quote(service_id, safe='')}"
        try:
            await self._asker.write("DELETE", path)
        except UnknownServiceId:
            return

    async def _state(self, service_id: str) -> _State | None:
        path = f"/instances/{quote(service_id, safe='')}"
        try:
            answer = await self._asker.read(path)
            return msgspec.json.decode(answer.body, type=_State)
        except UnknownServiceId:
            return None
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Refused(f"no service registry is there: {error}") from None

    async def _renew(self, service_id: str) -> int:
        path = f"/heartbeat/{quote(service_id, safe='')}"
        return (await self._asker.write("POST", path)).index

    async def _register(self, found: Found) -> Arrival:
        details = dict(found.details)
        notes = [WITHOUT_NAMED_CHECKS] if found.has_named_checks else []
        # A health endpoint that answers must not overrule a named check that fails.
        may_guess = self._health_endpoint and (
            found.is_healthy or not found.has_named_checks
        )
        if may_guess and not {"health_endpoint", "check"} & details.keys():
            if await self._can_be_checked(found):
                details["health_endpoint"] = self._health_endpoint
            else:
                notes.append(
                    f"no answer at {self._health_endpoint}, so it needs heartbeats"
                )
        body = {
            "name": found.name,
            "host": found.host,
            "port": found.port,
            "service_id": found.service_id,
            "initial_status": "healthy" if found.is_healthy else "starting",
        }
        while True:
            is_checked = details.get("health_endpoint") or details.get("check")
            if not found.is_healthy and not is_checked:
                note = "unhealthy there, and without a check it would stay so here"
                return Arrival(found, REFUSED, note)
            try:
                answer = await self._asker.write("POST", "/register", body | details)
                return Arrival(found, COPIED, "; ".join(notes), answer.index)
            except Refused as error:
                field = _leave_out(details, error)
                if not field:
                    raise
                notes.append(f"without {field}: {error.detail}")

    async def _can_be_checked(self, found: Found) -> bool:
        """Probe the health endpoint; an unhealthy service must have a check there."""
        if not found.is_healthy or not isinstance(found.port, int):
            return True
        instance = Instance(service_id="", host=found.host, port=found.port)
        url, path = f"http://{instance.address}", self._health_endpoint
        try:
            answer = await self._transport.exchange(
                url, "GET", path, None, within_s=PROBE_S
            )
        except (*FAILURES, ValueError):
            return False
        return answer.status == 200


def _leave_out(details: dict[str, object], error: Refused) -> str:
    """Remove the detail that was refused; return its name, or "" if it was none."""
    if error.code == ADDRESS_DENIED:
        checks = ("check", "health_endpoint")
        return " and ".join(name for name in checks if details.pop(name, None))
    field, _, key = error.field.partition(".")
    if field not in DETAILS or field not in details:
        return ""
    inner = details[field]
    if field == "metadata" and isinstance(inner, dict) and key in inner:
        details[field] = {k: v for k, v in inner.items() if k != key}
    else:
        del details[field]
    return error.field


Report = Callable[[list[Arrival]], None]
Warn = Callable[[str], None]


@dataclass(slots=True)
class _Known:
    """A service that the earlier registry has listed, and what became of it here."""

    found: Found
    result: str
    note: str
    # As ``Arrivals.renew`` takes it; 0: its lease is not ours to renew.
    index: int
    seen_s: float
    # When its lease is renewed next, or a refused one is tried again.
    due_s: float


async def move(
    earlier: str,
    urls: list[str],
    token: Authorization,
    *,
    health_endpoint: str,
    is_followed: bool,
    report: Report,
    warn: Warn,
    tls: ssl.SSLContext | None = None,
    own_tls: ssl.SSLContext | None = None,
) -> int:
    """Copy everything, then follow changes if wanted; return how many are missing.

    ``tls`` is for the earlier registry, ``own_tls`` for ours. Raises RegistryError.
    """
    here = HttpTransport(AGENT, authorization=token, tls=own_tls)
    # Without our token, which is for our registry only.
    there = HttpTransport(AGENT, tls=tls)
    try:
        arrivals = Arrivals(urls, here, health_endpoint=health_endpoint)
        moving = Move(Earlier(earlier, there), arrivals, report)
        await moving.look()
        with suppress(asyncio.CancelledError) if is_followed else nullcontext():
            hidden = await moving.hidden()
            if hidden and not is_followed:  # They may be new.
                await moving.look()
                hidden = await moving.hidden()
            if hidden:
                warn(
                    f"the earlier registry has {hidden} more, but does not list them:"
                    " they are probably unhealthy there now. Without --follow, run this"
                    " again"
                )
            if not is_followed:
                return moving.refused + hidden
            await moving.follow(warn)
        return moving.refused  # After ctrl-C, which is the end of following.
    finally:
        await here.close()
        await there.close()


class Move:
    """Moves all services from one registry to another."""

    def __init__(self, earlier: Earlier, arrivals: Arrivals, report: Report) -> None:
        self._earlier = earlier
        self._arrivals = arrivals
        self._report = report
        self._sightings = Sightings()
        self._known: dict[str, _Known] = {}
        self._answered_s = _now_s()
        self._has_reported = False
        self._listed = 0

    async def hidden(self) -> int:
        """Return how many services the last look could not see, as far as is known."""
        return await self._earlier.hidden(self._listed)

    @property
    def refused(self) -> int:
        """How many listed services could not be copied."""
        return sum(known.result == REFUSED for known in self._known.values())

    async def follow(self, warn: Warn) -> None:
        """Look and renew again and again, until cancelled.

        Raises Unavailable after ten minutes without an answer.
        """
        last_trouble = ""
        while _now_s() - self._answered_s < PATIENCE_S:
            began_s = _now_s()
            trouble = ""
            for step in (self.look, self.renew):
                try:
                    await step()
                except RegistryError as error:
                    trouble = trouble or str(error)
            if trouble != last_trouble:
                warn(trouble or "all is well again")
                last_trouble = trouble
            # Requests take at most half of the time.
            await asyncio.sleep(max(LOOK_EVERY_S, _now_s() - began_s))
        raise Unavailable(
            f"the earlier registry has not answered for {PATIENCE_S / 60:.0f} minutes;"
            " copied services now depend on their own heartbeats and checks"
        )

    async def look(self) -> None:
        """Repeat here what has changed there since the last look.

        Raises RegistryError.
        """
        listed = await self._earlier.read()
        self._answered_s, self._listed = _now_s(), len(listed)
        news: list[Arrival] = []

        async def copy_if_new(found: Found) -> None:
            known, now_s = self._known.get(found.service_id), _now_s()
            if known is None or (known.result == REFUSED and now_s >= known.due_s):
                arrival = await self._arrivals.copy(found)
                if known is None or arrival.note != known.note:
                    news.append(arrival)
                retry_s = RETRY_REFUSED_S if arrival.result == REFUSED else 0.0
                self._known[found.service_id] = _Known(
                    *(found, arrival.result, arrival.note, arrival.index),
                    seen_s=now_s,
                    due_s=now_s + retry_s,
                )
            else:
                known.found, known.seen_s = found, now_s

        try:
            await for_each(without_replaced(listed), copy_if_new)
            news += await self._end(self._sightings.add(listed), len(listed))
        finally:
            if news or not self._has_reported:
                self._report(news)
                self._has_reported = True

    async def renew(self) -> None:
        """Renew the leases of services that do not do it here yet.

        Raises RegistryError.
        """

        async def renew_one(known: _Known) -> None:
            service_id = known.found.service_id
            known.index, ttl_s = await self._arrivals.renew(service_id, known.index)
            known.due_s = _now_s() + ttl_s / RENEWALS_PER_LEASE

        now_s = _now_s()
        due = [
            known
            for known in self._known.values()
            if known.index and known.due_s <= now_s < known.seen_s + PATIENCE_S
        ]
        await for_each(due, renew_one)

    async def _end(self, left: list[str], listed: int) -> list[Arrival]:
        """End services that were deregistered at the earlier registry.

        Services that expired there may have moved already, or be dead. And a service
        that is not listed may only be unhealthy. Those stay as long as they live here.
        """
        gone = [self._known.pop(one) for one in left if one in self._known]
        deregistered = [
            known.found
            for known in gone
            if known.found.is_fresh and known.result in (COPIED, KNOWN)
        ]
        if not deregistered or not await self._earlier.lists_all(listed):
            return []
        await for_each(deregistered, lambda one: self._arrivals.end(one.service_id))
        return [Arrival(found, LEFT) for found in deregistered]


def _now_s() -> float:
    return asyncio.get_running_loop().time()
