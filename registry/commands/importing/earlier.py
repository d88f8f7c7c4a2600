"""Reads the registry that services move away from, and notices when they leave it.

``Earlier`` asks it, ``services_in`` and ``found_in`` understand its answers, and
``Sightings`` decides which services have left, and which are only missing in a list.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import TypeVar
from urllib.parse import quote

import msgspec

from registry.client import Refused, RegistryError, Unavailable
from registry.client.asking.asker import Asker
from registry.client.asking.transport import ReplicaResponse, Transport
from registry.texts.spelling import Names

# For the first question, so that a wrong address is reported soon.
FIRST_ANSWER_S = 3.0
ANSWER_S = 10.0
# Few, as the earlier registry still serves its platform.
CONCURRENT_QUESTIONS = 8
CONCURRENT_REQUESTS = 32
NOT_FOUND = 404
# Two heartbeats of the clients in its documentation.
FRESH_S = 60.0
# Fields of an instance, beside its address, that a registration takes.
DETAILS = (
    "health_endpoint", "check", "metadata", "tags", "zone", "weight", "version",
)  # fmt: skip
# Other programs write the same fields as serviceId or lastHeartbeat.
_FIELDS = Names(
    ("service_id", "host", "port", "status", "last_heartbeat", *DETAILS),
    also={"id": "service_id"},
)
_HEALTHY = ("healthy", "up", "passing")
# Unix times from here on are in milliseconds: as seconds, this is the year 5138.
_FIRST_MS = 1e11

T = TypeVar("T")


async def for_each(
    items: Iterable[T],
    work: Callable[[T], Awaitable[None]],
    *,
    at_once: int = CONCURRENT_REQUESTS,
) -> None:
    """Do the work for each item, for ``at_once`` of them at a time.

    The first error ends it, and is raised without a group around it.
    """
    remaining = iter(items)

    async def worker() -> None:
        for item in remaining:
            await work(item)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(at_once):
                group.create_task(worker())
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from None


class Found(msgspec.Struct, frozen=True):
    """One registration at the earlier registry."""

    name: str
    service_id: str
    host: str
    # As it was received; the registry that it is copied to checks it.
    port: object
    is_healthy: bool
    last_heartbeat: str
    # Its last heartbeat was shortly before the answer, by the clock there. If it
    # disappears now, it was deregistered, and has not expired.
    is_fresh: bool
    details: dict[str, object]
    # A list shows only their results, so they cannot be copied.
    has_named_checks: bool = False


class Earlier:
    """The registry that services move away from."""

    def __init__(self, url: str, transport: Transport) -> None:
        self._first_asker, self._asker = (
            Asker([url], transport, timeout_s=timeout_s, reads_ca_setting=False)
            for timeout_s in (FIRST_ANSWER_S, ANSWER_S)
        )

    async def read(self) -> dict[str, Found]:
        """Return all that it lists, by service id. Raises Refused or Unavailable."""
        found: dict[str, Found] = {}
        to_ask: list[str] = []
        after = ""
        while True:  # A registry like ours answers in pages.
            path = f"/services?after={quote(after, safe='')}" if after else "/services"
            asker = self._asker if after else self._first_asker
            answer, document = await _get(asker, path)
            with _as_refusal(answer):
                services = [*services_in(document)]
            for name, instances in services:
                if instances is None:
                    to_ask.append(name)
                else:
                    found |= _found(answer, name, instances)
            following = document.get("next") if isinstance(document, dict) else None
            if not isinstance(following, str) or following <= after:
                break
            after = following

        async def ask(name: str) -> None:
            path = f"/services/{quote(name, safe='')}?status=all"
            try:
                answer, document = await _get(self._asker, path)
            except Refused as error:
                if error.status != NOT_FOUND:
                    raise
                return  # It has lost its last instance meanwhile.
            found.update(_found(answer, name, instances_in(document)))

        await for_each(dict.fromkeys(to_ask), ask, at_once=CONCURRENT_QUESTIONS)
        return found

    async def lists_all(self, listed: int) -> bool:
        """Tell if it has no other registrations than those that it lists."""
        registered = await self._registered()
        return registered is not None and registered <= listed

    async def hidden(self, listed: int) -> int:
        """Return how many registrations it has beside those that it lists.

        Those are unhealthy, as far as we know. 0 if it does not say how many it has.
        """
        try:
            return max(0, (await self._registered() or 0) - listed)
        except RegistryError:
            return 0

    async def _registered(self) -> int | None:
        _, document = await _get(self._asker, "/health")
        fields = document if isinstance(document, dict) else {}
        registered = fields.get("registered_services")
        return registered if isinstance(registered, int) else None


async def _get(asker: Asker, path: str) -> tuple[ReplicaResponse, object]:
    try:
        answer = await asker.read(path)
    except Unavailable as error:
        raise Unavailable(f"the source: {error}") from None
    with _as_refusal(answer):
        return answer, msgspec.json.decode(answer.body)


def _found(
    answer: ReplicaResponse, name: str, instances: list[object] | None
) -> dict[str, Found]:
    with _as_refusal(answer):
        return found_in(name, instances or [], answer.date)


@contextmanager
def _as_refusal(answer: ReplicaResponse) -> Iterator[None]:
    """Raise Refused for an answer that the earlier registry does not give."""
    try:
        yield
    except (msgspec.DecodeError, ValueError) as error:
        detail = f"{answer.url} does not answer as the earlier registry did: {error}"
        raise Refused(detail) from None


# -- its answers


def services_in(document: object) -> Iterator[tuple[str, list[object] | None]]:
    """Return the services in a list, with their instances; None if it has none.

    The documentation of the earlier registry shows the answer of
    ``GET /services/{name}``, but not that of ``GET /services``. So any shape is
    accepted that names the services, with or without their instances.

    >>> list(services_in({"services": ["a", {"service_name": "b", "instances": 2}]}))
    [('a', None), ('b', None)]
    >>> list(services_in({"services": {"a": [{"host": "h"}], "b": []}}))
    [('a', [{'host': 'h'}]), ('b', [])]
    >>> list(services_in([{"name": "a", "host": "h"}, {"name": "a", "host": "i"}]))
    [('a', [{'name': 'a', 'host': 'h'}]), ('a', [{'name': 'a', 'host': 'i'}])]

    Raises ValueError if it is not a list of services.
    """
    listed = document.get("services") if isinstance(document, dict) else document
    if isinstance(listed, dict):
        listed = [{"name": name, "instances": of} for name, of in listed.items()]
    if not isinstance(listed, list):
        raise ValueError("no list of services")
    for entry in listed:
        fields: dict[str, object]
        fields = entry if isinstance(entry, dict) else {"name": entry}
        name = fields.get("service_name") or fields.get("name")
        if not isinstance(name, str):
            raise ValueError("a service without a name")
        yield name, [fields] if "host" in fields else instances_in(fields)


def instances_in(document: object) -> list[object] | None:
    """Return the instances in an answer; None if it does not list them."""
    listed = document.get("instances") if isinstance(document, dict) else None
    return listed if isinstance(listed, list) else None


def found_in(name: str, instances: list[object], date: str) -> dict[str, Found]:
    """Return the registrations by id; ``date`` is that header of the answer.

    Raises ValueError if one has no id or host.
    """
    found = {}
    for fields in instances:
        if not isinstance(fields, dict):
            raise ValueError(f"an instance of {name} that is not an object")
        fields = {_FIELDS.meant(key) or key: v for key, v in fields.items()} | fields
        service_id, host = fields.get("service_id"), fields.get("host")
        if not isinstance(service_id, str) or not isinstance(host, str):
            raise ValueError(f"an instance of {name} without service_id or host")
        last_heartbeat = str(fields.get("last_heartbeat") or "")
        found[service_id] = Found(
            name=name,
            service_id=service_id,
            host=host,
            port=fields.get("port"),
            is_healthy=str(fields.get("status") or "healthy").lower() in _HEALTHY,
            last_heartbeat=last_heartbeat,
            is_fresh=_is_fresh(last_heartbeat, date),
            details={k: fields[k] for k in DETAILS if fields.get(k) is not None},
            has_named_checks=bool(fields.get("checks")),
        )
    return found


def _is_fresh(last_heartbeat: str, date: str) -> bool:
    """Tell if there was a heartbeat lately; False if one of the times is missing."""
    try:
        heard_at = _time(last_heartbeat)
        answered_at = parsedate_to_datetime(date)
    except ValueError:
        return False
    if heard_at.tzinfo is None:
        heard_at = heard_at.replace(tzinfo=UTC)
    return (answered_at - heard_at).total_seconds() <= FRESH_S


def _time(text: str) -> datetime:
    """Parse a time as in ISO 8601, or a Unix time. Raises ValueError."""
    try:
        unix = float(text)
    except ValueError:
        return datetime.fromisoformat(text)
    try:
        return datetime.fromtimestamp(unix / 1000 if unix >= _FIRST_MS else unix, UTC)
    except (OverflowError, OSError):
        raise ValueError("no time") from None


def without_replaced(found: dict[str, Found]) -> list[Found]:
    """Leave out entries whose address another service has taken over.

    Such an entry is dead, but stays listed until it expires. Here it could take the
    address back (``registration.exclusive_address``).
    """
    owning = (one for one in found.values() if one.is_fresh and one.port != 0)
    owners = {(one.host, one.port): one.name for one in owning}
    return [
        one
        for one in found.values()
        if one.is_fresh or owners.get((one.host, one.port), one.name) == one.name
    ]


# -- services that leave


@dataclass(slots=True)
class _Sighting:
    """The first and the last list that an id was in, by number."""

    first: int
    last: int


class Sightings:
    """Decides from a series of lists which services have left the earlier registry.

    It keeps its services in memory. After a restart it lists none, or the few that have
    registered again, and no service may be ended for that. So a missing service has
    left only if there is a witness: a service that was listed before the missing one
    was last seen, and is still listed. There was no restart in between, as that would
    have removed the witness, too.
    """

    def __init__(self) -> None:
        self._seen: dict[str, _Sighting] = {}
        self._number = 0

    def add(self, listed: Collection[str]) -> list[str]:
        """Add a whole list of ids; return the ids that have left, each once.

        >>> sightings = Sightings()
        >>> [sightings.add(ids) for ids in ("ab", "abc", "a", "a")]
        [[], [], [], ['b', 'c']]
        >>> [sightings.add(ids) for ids in ("", "x", "x", "x")]
        [[], [], [], []]

        A list is read in parts, and the registry may restart between them. So a service
        must be missing in two lists, and the witness be in the second one.
        """
        self._number += 1
        witness_since = self._number
        for service_id in listed:
            sighting = self._seen.setdefault(
                service_id, _Sighting(self._number, self._number)
            )
            sighting.last = self._number
            witness_since = min(witness_since, sighting.first)
        left = [
            service_id
            for service_id, sighting in self._seen.items()
            if witness_since < sighting.last < self._number - 1
        ]
        for service_id in left:
            del self._seen[service_id]
        return left
