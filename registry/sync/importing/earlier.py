"""Reads the instances of the earlier registry, for `registry import`.

The earlier registry is this product's predecessor, which was written in Rust. This
module can also read another cluster of this product ("a registry like ours").

``Earlier`` sends the requests; ``services_in`` and ``found_in`` parse the responses.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from urllib.parse import quote

import msgspec

from registry.client import Refused, RegistryError
from registry.client.asking.asker import Asker
from registry.client.asking.transport import ReplicaResponse, Transport
from registry.support.names.labels import PLAIN_NAMES
from registry.support.names.leader_tag import LEADER
from registry.support.names.remote_names import is_remote
from registry.support.parsing.spelling import Names
from registry.sync.importing.adapter import (
    ANSWER_S,
    CONCURRENT_QUESTIONS,
    FIRST_ANSWER_S,
    MAX_WAIT_S,
    NOT_FOUND,
    InstanceList,
    Registrant,
    SourceAdapter,
    for_each,
)
from registry.sync.importing.losses import GONE
from registry.wire.explanations import Why
from registry.wire.reading import decode

# A heartbeat counts as recent for this long. It is twice the heartbeat interval that
# the earlier registry documents.
FRESH_S = 60.0
# The fields of an instance, besides its address, that are copied.
FIELDS = (
    "health_endpoint",
    "check",
    "metadata",
    "tags",
    "zone",
    "weight",
    *PLAIN_NAMES,
)
# Accept other spellings of the fields, such as serviceId or lastHeartbeat.
_SPELLINGS = Names(
    ("service_id", "host", "port", "status", "last_heartbeat", *FIELDS),
    also={"id": "service_id"},
)
_HEALTHY = ("healthy", "up", "passing")
# A Unix time at or above this value is read as milliseconds. Read as seconds, it would
# be the year 5138.
_FIRST_MS = 1e11
ONE_FOR_EACH_ADDRESS = (
    "its own API shows one instance for each address. Copy those of Consul's or"
    " Eureka's clients with --from consul or --from eureka"
)


@dataclass(frozen=True, slots=True)
class EarlierDetails:
    """What the earlier registry shows of a registration, beside its address."""

    # The FIELDS that have a value at the source.
    fields: dict[str, object]
    is_healthy: bool
    # True if the last heartbeat was recent, by the source's clock. If such a
    # registration disappears, it must have been deregistered, as it cannot have expired
    # yet.
    is_fresh: bool
    # True if the registration has named checks. They cannot be copied, because a list
    # shows only their results.
    has_named_checks: bool


EarlierRecord = Registrant[EarlierDetails]


class Earlier(SourceAdapter[EarlierDetails]):
    """The adapter that reads instances from this product's predecessor."""

    has_stamps = False
    gives_up_here = False
    handles_sigterm = False
    silence = (
        f"the earlier registry has not answered for {MAX_WAIT_S / 60:.0f} minutes;"
        " copied services now depend on their own heartbeats and checks"
    )

    def __init__(self, url: str, transport: Transport) -> None:
        self._first_asker, self._asker = (
            Asker([url], transport, timeout_s=timeout_s, reads_ca_setting=False)
            for timeout_s in (FIRST_ANSWER_S, ANSWER_S)
        )
        # How many registrations the last list had.
        self._listed = 0
        # The number of registrations of each service in the last list. This is filled
        # only if the source is another cluster of this product.
        self._addresses: Counter[str] = Counter()
        self._is_like_ours = False

    async def read_source(self) -> InstanceList[EarlierDetails]:
        """Read the source's list of instances.

        If a registration has lost its address to another service, it is not copied. Its
        id is returned only in ``witnesses``, to help detect a restart.
        """
        found = await self._read()
        self._listed = len(found)
        if self._is_like_ours:
            self._addresses = Counter(one.name for one in found.values())
            self.why_hidden = ONE_FOR_EACH_ADDRESS
        records = {one.key: one for one in without_replaced(found.values())}
        replaced = [one.service_id for one in found.values() if one.key not in records]
        return InstanceList(records, witnesses=replaced)

    async def _read(self) -> dict[str, EarlierRecord]:
        found: dict[str, EarlierRecord] = {}
        to_ask: list[str] = []
        after = ""
        while True:  # A registry like ours sends a long list in several responses.
            path = f"/services?after={quote(after, safe='')}" if after else "/services"
            asker = self._asker if after else self._first_asker
            answer, document = await _get(asker, path)
            self._is_like_ours = answer.index > 0
            with _as_refusal(answer):
                for name, instances in services_in(document):
                    if instances is None:
                        to_ask.append(name)
                    else:
                        found |= found_in(name, instances, answer.date)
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
                return  # The service has lost its last instance meanwhile.
            with _as_refusal(answer):
                found.update(found_in(name, instances_in(document) or [], answer.date))

        await for_each(dict.fromkeys(to_ask), ask, at_once=CONCURRENT_QUESTIONS)
        return found

    async def lists_all(self, listed: int) -> bool:
        """True if the source says that it has at most ``listed`` registrations."""
        registered = await self._registered()
        return registered is not None and registered <= listed

    async def count_hidden(self) -> int:
        """Return how many instances the source knows but leaves out of its list.

        The earlier registry may leave unhealthy instances out of its lists.
        """
        try:
            if self._is_like_ours:
                return await self._count_unlisted_instances()
            return max(0, (await self._registered() or 0) - self._listed)
        except RegistryError:
            return 0

    async def _count_unlisted_instances(self) -> int:
        """Count the instances that another cluster of this product does not list.

        Such a source lists only one instance for each address. Its `GET /why` gives a
        service's full number of instances, so the difference is the number of unlisted
        ones.
        """
        unlisted = []

        async def count(name: str) -> None:
            answer = await self._asker.read(f"/why?q={quote(name, safe='')}")
            with _as_refusal(answer):
                counts = decode(answer.body, Why).counts
            unlisted.append(max(0, counts.instances - self._addresses[name]))

        await for_each(self._addresses, count, at_once=CONCURRENT_QUESTIONS)
        return sum(unlisted)

    async def still_has(self, record: EarlierRecord) -> bool:
        """True if an id is missing from the source's list, but still registered.

        That can happen if the source is another cluster of this product, which lists
        only one id for each address. For any other source, the result is False.
        """
        if not self._is_like_ours:
            return False
        path = f"/instances/{quote(record.service_id, safe='')}"
        try:
            _, document = await _get(self._asker, path)
        except Refused as error:
            if error.status != NOT_FOUND:
                raise
            return False
        return isinstance(document, dict) and document.get("status") != GONE

    async def _registered(self) -> int | None:
        _, document = await _get(self._asker, "/health")
        fields = document if isinstance(document, dict) else {}
        registered = fields.get("registered_services")
        return registered if isinstance(registered, int) else None


async def _get(asker: Asker, path: str) -> tuple[ReplicaResponse, object]:
    answer = await asker.read(path)
    with _as_refusal(answer):
        return answer, msgspec.json.decode(answer.body)


@contextmanager
def _as_refusal(answer: ReplicaResponse) -> Iterator[None]:
    """Raise Refused for a response that the earlier registry would not send."""
    try:
        yield
    except (msgspec.DecodeError, ValueError) as error:
        detail = f"{answer.url} does not answer as the earlier registry did: {error}"
        raise Refused(detail) from None


# -- parsing the responses


def services_in(document: object) -> Iterator[tuple[str, list[object] | None]]:
    """Yield each service's name and instances (None if the list omits them).

    The documentation of the earlier registry shows the response to ``GET
    /services/{name}``, but not that of ``GET /services``. So any shape is accepted that
    names the services, with or without their instances.

    >>> list(services_in({"services": ["a", {"service_name": "b", "instances": 2}]}))
    [('a', None), ('b', None)]
    >>> list(services_in({"services": {"a": [{"host": "h"}], "b": []}}))
    [('a', [{'host': 'h'}]), ('b', [])]
    >>> list(services_in([{"name": "a", "host": "h"}, {"name": "a", "host": "i"}]))
    [('a', [{'name': 'a', 'host': 'h'}]), ('a', [{'name': 'a', 'host': 'i'}])]

    Raises ValueError if the document is not a list of services.
    """
    listed = document.get("services") if isinstance(document, dict) else document
    if isinstance(listed, dict):
        listed = [{"name": name, "instances": of} for name, of in listed.items()]
    if not isinstance(listed, list):
        raise ValueError("no list of services")
    for item in listed:
        fields: dict[str, object]
        fields = item if isinstance(item, dict) else {"name": item}
        name = fields.get("service_name") or fields.get("name")
        if not isinstance(name, str):
            raise ValueError("a service without a name")
        yield name, [fields] if "host" in fields else instances_in(fields)


def instances_in(document: object) -> list[object] | None:
    """Return the instances in a response, or None if it does not list them."""
    listed = document.get("instances") if isinstance(document, dict) else None
    return listed if isinstance(listed, list) else None


def found_in(name: str, instances: list[object], date: str) -> dict[str, EarlierRecord]:
    """Return the registrations by id; ``date`` is the response's `Date` header.

    Raises ValueError if an instance has no id or host.
    """
    found = {}
    for fields in instances:
        if not isinstance(fields, dict):
            raise ValueError(f"an instance of {name} that is not an object")
        if fields.get("datacenter") and is_remote(str(fields.get("service_id"))):
            # Skip a stand-in: a remote instance that a registry like ours lists during
            # a failover.
            continue
        fields = {_SPELLINGS.meant(key) or key: v for key, v in fields.items()} | fields
        service_id, host = fields.get("service_id"), fields.get("host")
        if not isinstance(service_id, str) or not isinstance(host, str):
            raise ValueError(f"an instance of {name} without service_id or host")
        if fields.get("elected") and isinstance(tags := fields.get("tags"), list):
            # Drop the tag ``leader``. A copy is written only once, so it would keep the
            # tag after the instance has stopped leading.
            fields["tags"] = [tag for tag in tags if tag != LEADER] or None
        details = EarlierDetails(
            {k: fields[k] for k in FIELDS if fields.get(k) is not None},
            is_healthy=str(fields.get("status") or "healthy").lower() in _HEALTHY,
            is_fresh=_is_fresh(str(fields.get("last_heartbeat") or ""), date),
            has_named_checks=bool(fields.get("checks")),
        )
        found[service_id] = Registrant(
            key=(service_id,),
            name=name,
            service_id=service_id,
            host=host,
            port=fields.get("port"),
            details=details,
        )
    return found


def _is_fresh(last_heartbeat: str, date: str) -> bool:
    """True if the last heartbeat is recent. False if one of the times is missing."""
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
    except OverflowError, OSError:
        raise ValueError("no time") from None


def without_replaced(found: Collection[EarlierRecord]) -> list[EarlierRecord]:
    """Return the registrations, except those that another service has replaced.

    A registration counts as replaced if it has no recent heartbeat, while another
    service at the same host and port has one. Such a registration is dead, but the
    source lists it until it expires. If addresses are exclusive in this registry
    (``registration.exclusive_address``), its copy could end the new service's
    registration here.
    """
    owning = (one for one in found if one.details.is_fresh and one.port != 0)
    owners = {(one.host, one.port): one.name for one in owning}
    return [
        one
        for one in found
        if one.details.is_fresh
        or owners.get((one.host, one.port), one.name) == one.name
    ]
