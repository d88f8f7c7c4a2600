"""What each catalog endpoint shows of one instance, and how its body is laid out.

A response is a sorted set of items, such as services or checks. Each instance
contributes its items independently. When one instance changes, the response can
therefore be updated without looking at the other instances. This module does no I/O.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property

import msgspec
import orjson

from registry.discovery.machines.records import is_within
from registry.http.access.grants import EVERY, Grant, Permission
from registry.model import Registration
from registry.protocols.consul import annotations, nodes
from registry.protocols.consul.reading import documents
from registry.protocols.consul.reading.checks import PASSING
from registry.protocols.consul.reading.documents import Document
from registry.protocols.consul.reading.entries import ServiceEntry
from registry.protocols.consul.reading.filtering import selectors
from registry.protocols.consul.reading.filtering.expressions import Filter
from registry.protocols.consul.writing.definitions import stored_definition
from registry.state.catalog.instances.name_claims import barred_by
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import remote_name

# A response is a sorted list of items, such as services or checks. A `Place` is the key
# by which an item is sorted. If several items have the same key, the response shows
# only one of them.
Place = tuple[str, ...]
# One item of a response: its sort key and its JSON document. The document is None if
# the sort key already holds all that the response shows, such as a service's name and a
# tag.
Item = tuple[Place, Document | None]
Texts = Iterable[tuple[Place, bytes]]


@dataclass(frozen=True, slots=True, eq=False)
class AnswerShape:
    """Describes one kind of response: which items it has, and how they are joined."""

    items: Callable[[Query, ServiceEntry], list[Item]]
    # Yields the parts of the body.
    layout: Callable[[Texts], Iterator[bytes]]
    # What ``filter`` can select.
    fields: selectors.Fields
    # True if machine records add items too, even for machines without instances.
    has_machines: bool = False
    # Ranks an entry. If several entries have an item with the same sort key, the item
    # of the entry with the lowest rank is shown.
    rank: Callable[[ServiceEntry], int] = lambda _: 0
    # True if the response's index rises whenever an instance is added, changed or
    # removed, even if the body stays the same. Clients take a higher index as the
    # signal to reread the services.
    follows_instances: bool = False


class Query(msgspec.Struct, frozen=True, cache_hash=True, dict=True):
    """Everything that determines the body of a response. Equal queries share one body.

    The hash is cached, because each read uses its query several times as a cache key.
    """

    listing: AnswerShape
    datacenter: str
    # Empty for all services.
    service: str = ""
    # `node` and `tags` are in lower case, because Consul ignores their case.
    node: str = ""
    tags: frozenset[str] = frozenset()
    node_meta: frozenset[tuple[str, str]] = frozenset()
    # Show only checks with this status. Empty for any status.
    status: str = ""
    only_passing: bool = False
    filter: Filter | None = None
    is_pretty: bool = False
    # The names and prefixes of the services that the client may see, or None for all.
    readable: tuple[str, ...] | None = None
    # The names and prefixes of the services that the client may register. This field is
    # set only for responses that can show a check's ``Definition``.
    registrable: tuple[str, ...] = ()
    # The names and addresses of nodes that are listed even without a record or service.
    agents: tuple[tuple[str, str], ...] = ()
    # If the queried node is one of the registry's replicas, this is the replica's name
    # and host. The query then also selects the instances that run on that host.
    replica: tuple[str, str] | None = None
    # True if the text in ``node`` may be a node's UUID instead of its name. The query
    # then compares it with both.
    is_by_id: bool = False
    # True if ``datacenter`` is a linked datacenter instead of our own.
    is_remote: bool = False

    @property
    def stored_name(self) -> str:
        """The name under which the catalog stores the queried service.

        For a service of a linked datacenter, say west, that is ``NAME@west``. A query
        for all services has an empty NAME, so the result is then "" or ``@west``.
        """
        if self.is_remote:
            return remote_name(self.service, self.datacenter)
        return self.service

    @property
    def only_node(self) -> str:
        """The name of the queried node, if its instances can be found by that name.

        This is "" if the query is not about one node. It is also "" if the name is not
        enough to find the instances. That is so if the node is a replica, if ``node``
        may be a UUID, or if the node is in another datacenter.
        """
        return "" if self.replica or self.is_by_id or self.is_remote else self.node

    def may_see(self, name: str) -> bool:
        """Return True if the client may discover a service."""
        return self.readable is None or self._grant.allows(Permission.DISCOVER, name)

    @cached_property
    def _grant(self) -> Grant:
        return Grant("", {Permission.DISCOVER: self.readable or ()})

    def defined(self, checks: list[Document], entry: ServiceEntry) -> list[Document]:
        """Add the stored ``Definition`` to each of an entry's checks.

        Definitions are added only if the client may register the entry's service.
        """
        owner, services = entry.instance.registration, self.registrable
        if services and (
            is_within(owner, services)
            if owner.is_machine
            else matches(services, owner.name)
        ):
            for document, check in zip(checks, owner.checks, strict=False):
                document["Definition"] = stored_definition(check)
        return checks

    def selects(self, entry: ServiceEntry) -> bool:
        """True if an entry matches the query's options, and the client may see it.

        The option ``filter`` is an exception: it is not applied here.

        A machine record applies to certain services. The record itself is selected only
        if the client may discover all those services. Other clients see the machine
        only indirectly, as the node of an instance that they may discover.
        """
        registration = entry.instance.registration
        if self.node and not self._is_on_node(entry):
            return False
        is_stand_in = registration.datacenter and not self.is_remote
        if is_stand_in and (self.node or self.listing is NODES):
            return False
        if self.tags and not self.tags <= {tag.lower() for tag in registration.tags}:
            return False
        if self.node_meta:
            meta = nodes.meta_of(entry.node)
            if any(meta.get(key) != value for key, value in self.node_meta):
                return False
        senior = barred_by(registration) if registration.bars and self.service else ""
        if senior and self.may_see(senior):
            return False
        if not registration.is_machine:
            return self.may_see(registration.name)
        is_visible = self.readable is None or is_within(registration, self.readable)
        return self.listing.has_machines and is_visible

    def _is_on_node(self, entry: ServiceEntry) -> bool:
        names = [annotations.node_name(entry.instance.registration).lower()]
        if self.is_by_id:
            names.append(documents.node(entry, self.datacenter)["ID"].lower())
        return self.node in names or bool(self.replica and self.replica[1] in names)

    def matches(self, document: Document) -> bool:
        """Return True if ``filter`` matches the document."""
        return self.filter is None or self.filter.matches(document)

    @cached_property
    def has_last_resort(self) -> bool:
        """True if this query falls back to ejected instances when nothing else matches.

        Circuit breakers must not leave a client without any instance. A
        ``health/service`` query may select only some of a service's instances, for
        example by tag, and all of those may be ejected. Such a query then lists them
        anyway. ``ServiceView.listed_of`` follows the same rule.
        """
        is_part = self.tags or self.node_meta or self._filters_instances
        return self.listing is HEALTH_SERVICE and bool(is_part)

    def is_candidate(self, entry: ServiceEntry) -> bool:
        """Return True if the query would list this instance if it were healthy."""
        return self.selects(entry) and (
            not self._filters_instances
            or self.matches(documents.service_health(entry, self.datacenter))
        )

    @property
    def _filters_instances(self) -> bool:
        return self.filter is not None and "Checks" not in self.filter.fields

    def items(self, entry: ServiceEntry) -> list[Item]:
        """Return the items that an instance adds to the response."""
        items = self.listing.items(self, entry) if self.selects(entry) else []
        if self.replica is not None:
            name = self.replica[0]
            for place, document in items:
                if document and document.get("Node", name).lower() != self.node:
                    document["Node"] = name
                    # The item with an empty sort key describes the node itself, so it
                    # also gets the replica's node ID.
                    if not place:
                        document["ID"] = documents.node_id(name)
        return items


def _place(registration: Registration) -> Place:
    """Return the sort key of a registration.

    Consul sorts by node and id. Our ``service_id`` is added to make the key unique.
    """
    return (
        annotations.node_name(registration),
        annotations.consul_id(registration),
        registration.service_id,
    )


def _health(query: Query, entry: ServiceEntry) -> list[Item]:
    document = documents.service_health(entry, query.datacenter)
    if query.only_passing and any(c["Status"] != PASSING for c in document["Checks"]):
        return []
    place = _place(entry.instance.registration)
    return [(place, document)] if query.matches(document) else []


def _checks(query: Query, entry: ServiceEntry) -> list[Item]:
    place = _place(entry.instance.registration)
    return [
        ((*place, check["CheckID"], check["Type"]), check)
        for check in query.defined(documents.checks(entry), entry)
        if query.status in ("", check["Status"]) and query.matches(check)
    ]


def _service_checks(query: Query, entry: ServiceEntry) -> list[Item]:
    """Return the checks of one instance, for the list of a service's checks.

    An instance without checks is normally shown with a made-up check, `service:ID`. But
    Terraform compares this list with the checks that it has registered. So if Terraform
    has marked the service as its own, the made-up check is left out as long as it
    passes. Fabio needs that check, but reads it from `health/state`.
    """
    own = entry.instance.registration
    is_terraforms = own.metadata.get("external-source") == "terraform"
    is_bare = (
        is_terraforms
        and annotations.is_of_catalog(own)
        and not (own.checks or own.datacenter)
    )
    is_passing = entry.is_listed and entry.maintenance is None
    return [] if is_bare and is_passing else _checks(query, entry)


def _all_checks(query: Query, entry: ServiceEntry) -> list[Item]:
    """Return the checks of an entry and the checks of its node.

    A node's check has the same sort key for every instance on that node, so it appears
    only once in the response.
    """
    name = annotations.node_name(entry.node)
    items: list[Item] = [
        ((name, "", check["CheckID"], machine.instance.registration.service_id), check)
        for machine in ((entry,) if entry.is_machine else entry.machines)
        for check in query.defined(documents.node_checks(machine, name), machine)
        if query.status in ("", check["Status"]) and query.matches(check)
    ]
    return items if entry.is_machine else items + _checks(query, entry)


def _instances(query: Query, entry: ServiceEntry) -> list[Item]:
    registration = entry.instance.registration
    document = documents.catalog_service(entry, query.datacenter)
    return [(_place(registration), document)] if query.matches(document) else []


def _names(query: Query, entry: ServiceEntry) -> list[Item]:
    registration = entry.instance.registration
    if query.filter is not None and not _instances(query, entry):
        return []
    name = registration.name
    return [((name,), None), *[((name, tag), None) for tag in registration.tags]]


def _node_rank(entry: ServiceEntry) -> int:
    """Return an entry's priority as the source of its node's data. Lower is better.

    Several entries can describe the same node, and the response shows only one of them.
    The best is a node that was registered by a token with permissions for all services.
    That way, a token with fewer permissions cannot override the node's data.
    """
    source = entry.node
    if not source.is_machine:
        return 2
    if not nodes.is_registered(source):
        return 3
    return 0 if EVERY in source.tags else 1


def _nodes(query: Query, entry: ServiceEntry) -> list[Item]:
    document = documents.node(entry, query.datacenter)
    return [((document["Node"],), document)] if query.matches(document) else []


def _node_services(query: Query, entry: ServiceEntry) -> list[Item]:
    registration = entry.instance.registration
    items: list[Item] = [((), documents.node(entry, query.datacenter))]
    if entry.is_machine:
        return items
    service = documents.node_service(registration)
    if query.matches(service):
        items.append(((service["ID"], registration.service_id), service))
    return items


def _array(texts: Texts) -> Iterator[bytes]:
    yield b"["
    for number, (_, text) in enumerate(texts):
        yield b"," + text if number else text
    yield b"]"


def _tags_by_name(texts: Texts) -> Iterator[bytes]:
    yield b"{"
    end, comma = b"", b""
    for place, _ in texts:
        if len(place) == 1:
            yield (end and b"],") + orjson.dumps(place[0]) + b":["
            end, comma = b"]", b""
        else:
            yield comma + orjson.dumps(place[1])
            comma = b","
    yield end + b"}"


def _node_with_services(texts: Texts) -> Iterator[bytes]:
    rest = iter(texts)
    first = next(rest, None)
    if first is None:
        yield b"null"
        return
    yield b'{"Node":' + first[1] + b',"Services":{'
    last = None
    for (consul_id, service_id), text in rest:
        # Several clients or tokens may have registered the same id on one node. The
        # duplicates are listed under our own unique `service_id`.
        key = service_id if consul_id == last else consul_id
        yield (b"" if last is None else b",") + orjson.dumps(key) + b":" + text
        last = consul_id
    yield b"}}"


def _node_with_list(texts: Texts) -> Iterator[bytes]:
    rest = iter(texts)
    first = next(rest, None)
    if first is None:
        yield b'{"Node":null,"Services":null}'
        return
    yield b'{"Node":' + first[1] + b',"Services":'
    yield from _array(rest)
    yield b"}"


HEALTH_SERVICE = AnswerShape(_health, _array, selectors.SERVICE_HEALTH)
CHECKS = AnswerShape(_service_checks, _array, selectors.CHECK)
ALL_CHECKS = AnswerShape(_all_checks, _array, selectors.CHECK, has_machines=True)
CATALOG_SERVICE = AnswerShape(_instances, _array, selectors.CATALOG_SERVICE)
SERVICES = AnswerShape(
    _names, _tags_by_name, selectors.CATALOG_SERVICE, follows_instances=True
)
NODES = AnswerShape(_nodes, _array, selectors.NODE, has_machines=True, rank=_node_rank)
NODE = AnswerShape(
    _node_services,
    _node_with_services,
    selectors.SERVICE,
    has_machines=True,
    rank=_node_rank,
)
NODE_SERVICES = replace(NODE, layout=_node_with_list)
