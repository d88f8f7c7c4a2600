"""Plans the EndpointSlices of a Service that the registry fills. Does no I/O."""

import ipaddress
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import count, islice
from typing import NamedTuple

import msgspec

from registry.sync.kubernetes.objects import (
    MANAGED_BY,
    MANAGER,
    PREFIX,
    SERVICE_NAME,
    Conditions,
    Endpoint,
    KubernetesService,
    Metadata,
    Port,
    Slice,
)
from registry.sync.kubernetes.settings import ServiceSettings
from registry.sync.source_listing import unique_name

MAX_ENDPOINTS = 100
# We write these annotations on our slices, so that a restarted sync can continue
# without a state file. FROM is the service's name in the registry, and REGISTRY is the
# id of the registry's cluster. HOSTS has the addresses that host names resolved to, as
# "HOST=IP HOST=IP".
FROM, REGISTRY, HOSTS = f"{PREFIX}from", f"{PREFIX}registry", f"{PREFIX}hosts"
# The two Kubernetes controllers that make slices. The first works from a Service's
# selector, and the second from an Endpoints object.
SELECTED = "endpointslice-controller.k8s.io"
MIRRORED = "endpointslicemirroring-controller.k8s.io"
# A problem's message names objects until their names add up to this many characters.
MAX_NAMED_CHARS = 160


class Backend(NamedTuple):
    """One IP address of an instance."""

    ip: str
    port: int
    zone: str
    # The host as it was registered, which may be a name.
    host: str


class Write(NamedTuple):
    """A request to change a slice. It fails if the slice changed since it was read."""

    method: str
    # The slice's name, or '' for a new slice.
    name: str
    body: Mapping[str, object]


def family_of(host: str) -> str | None:
    """Return an address's family, "IPv4" or "IPv6".

    Return '' if Kubernetes refuses the address, and None for a host name.
    """
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return None
    is_local = ip.is_loopback or ip.is_link_local or ip.is_unspecified or "%" in host
    is_refused = is_local or ip.is_multicast or getattr(ip, "ipv4_mapped", None)
    return "" if is_refused else f"IPv{ip.version}"


def resolved_in(slices: Iterable[Slice], host: str) -> list[str]:
    """Return the addresses that a host name had when these slices were written."""
    return [
        pair.removeprefix(f"{host}=")
        for one in slices
        for pair in one.metadata.annotations.get(HOSTS, "").split()
        if pair.startswith(f"{host}=")
    ]


def left_over(
    service: KubernetesService, present: Mapping[str, Slice], *, is_filled: bool
) -> list[str]:
    """Return a problem if a Service without a selector still has its former pods.

    When a Service's selector is removed, Kubernetes keeps the Service's slices and its
    Endpoints object, but no longer updates them. It also mirrors the Endpoints object
    into further slices, and recreates those if they are deleted. So the message tells
    the user to delete the stale slices and the Endpoints object.

    If only the Endpoints object and its mirrors are left, another program may be
    keeping that object current. So it counts as a problem only if this sync writes the
    Service's slices (``is_filled``).
    """
    if service.spec.selector:
        return []
    managers = {
        name: one.metadata.labels.get(MANAGED_BY)
        for name, one in sorted(present.items())
        if any(e.target_ref and e.target_ref.kind == "Pod" for e in one.endpoints or ())
    }
    names = [name for name, manager in managers.items() if manager == SELECTED]
    objects, about = [], service.metadata
    if MIRRORED in managers.values() and (names or is_filled):
        objects.append(f"endpoints/{about.name}")
    # There may be too many slices to name in one message. Once the user has deleted the
    # named ones, the message names the next ones.
    for name in names:
        if sum(map(len, objects)) < MAX_NAMED_CHARS:
            objects.append(f"endpointslice/{name}")
    if not objects:
        return []
    return [
        "it has no selector, but Kubernetes keeps its former pods, even deleted ones:"
        f" run `kubectl -n {about.namespace} delete {' '.join(objects)}`"
    ]


def plan(
    service: KubernetesService,
    settings: ServiceSettings,
    registry: str,
    backends: Iterable[Backend],
    present: Mapping[str, Slice],
) -> list[Write]:
    """Return the writes after which the slices have exactly these backends.

    Deletions come last.
    """
    groups: dict[tuple[str, int], dict[str, Backend]] = {}
    for one in sorted(backends):
        groups.setdefault((family_of(one.ip) or "", one.port), {})[one.ip] = one
    writes, unused, about = [], dict(present), service.metadata
    for (family, port), group in groups.items():
        stem = unique_name(about.name, about.uid, family, str(port))
        for name, members in _spread(stem, group, present):
            notes = {FROM: settings.name, REGISTRY: registry}
            if hosts := [f"{b.host}={b.ip}" for b in members if b.host != b.ip]:
                notes[HOSTS] = " ".join(hosts)
            ready = Conditions(ready=True, serving=True, terminating=False)
            new = Slice(
                Metadata(name, annotations=notes),
                family,
                tuple(Endpoint((b.ip,), ready, zone=b.zone) for b in members),
                tuple(_ports(service, settings, port)),
            )
            former = unused.pop(name, None)
            if former is None or _content(former) != _content(new):
                writes.append(_write(service, new, former))
    return [*writes, *deletions(unused.values())]


def deletions(slices: Collection[Slice]) -> list[Write]:
    """Return the writes that delete these slices."""
    return [
        Write("DELETE", about.name, {"preconditions": _version(about)})
        for about in (one.metadata for one in slices)
    ]


def _version(about: Metadata) -> dict[str, str]:
    return {"resourceVersion": about.resource_version}


def _content(one: Slice) -> object:
    return one.endpoints, one.ports, one.metadata.annotations


def _spread(
    stem: str, group: Mapping[str, Backend], present: Mapping[str, Slice]
) -> list[tuple[str, list[Backend]]]:
    """Assign the backends to slices.

    An address stays in its current slice, because kube-proxy would drop the address
    while it moves to another slice.
    """
    left, members = dict(group), dict[str, list[Backend]]()
    for name in sorted(present):
        if name.startswith(stem):
            ips = (one.addresses[0] for one in present[name].endpoints or ())
            members[name] = [left.pop(ip) for ip in ips if ip in left]
    numbers = count()
    while left:
        filled = members.setdefault(f"{stem}-{next(numbers)}", [])
        room = max(0, MAX_ENDPOINTS - len(filled))
        filled += [left.pop(ip) for ip in list(islice(left, room))]
    return [(name, backends) for name, backends in members.items() if backends]


def _ports(
    service: KubernetesService, settings: ServiceSettings, registered: int
) -> Iterator[Port]:
    """Yield a slice's ports.

    The port that is named in the settings gets the instance's registered port number.
    The other ports get their targetPort.
    """
    for one in service.spec.ports:
        target = one.target_port if isinstance(one.target_port, int) else 0
        number = (registered if one.name == settings.port else 0) or target or one.port
        yield Port(one.name, number, one.protocol, one.app_protocol)


def _write(service: KubernetesService, new: Slice, former: Slice | None) -> Write:
    about = service.metadata
    owner = {"apiVersion": "v1", "kind": "Service", "controller": True}
    body = msgspec.to_builtins(new)
    body |= {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice"}
    body["metadata"] |= {
        # Do not copy the Service's labels to the slice. Argo CD would take them as a
        # sign that the slice is one of the objects that it manages.
        "labels": {SERVICE_NAME: about.name, MANAGED_BY: MANAGER},
        "ownerReferences": [owner | {"name": about.name, "uid": about.uid}],
    }
    if former is None:
        return Write("POST", "", body)
    body["metadata"] |= _version(former.metadata)
    return Write("PUT", new.metadata.name, body)
