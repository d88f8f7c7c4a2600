"""Builds the endpoints of an xDS cluster, with their priorities and weights.

A traffic split divides a route's calls into *shares*, such as 90 % and 10 %. Each xDS
cluster represents one share.

xDS groups a cluster's endpoints into *priorities*. The first priority divides the calls
among instances as the registry's own load balancing does. The other priorities are
backups, which a client uses if those instances fail. They hold the instances in other
zones, and those of the policy's failover services.

gRPC rejects gaps between priorities, duplicate addresses, and weights of 0 (gRFC A27).
"""

import socket
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from registry.limits.budgets.pacer import Lane
from registry.model import Instance
from registry.protocols.host_addresses import HostAddresses
from registry.protocols.xds.clusters import may_retry_at_canary
from registry.protocols.xds.former_policies import FormerPolicies
from registry.protocols.xds.log_config import endpoint_metadata, label_of
from registry.protocols.xds.resources import (
    Client,
    ClientContext,
    Document,
    Resource,
    ResourceType,
)
from registry.protocols.xds.subsets import service_in, share_in_name, share_in_policy
from registry.protocols.xds.tls import require_tls, tls_host
from registry.selection.destinations import Callee, CallKind, Destination, Group, Rank
from registry.selection.lookups import destinations_in
from registry.state.catalog.views import Catalog

# If we must scale the weights of the endpoints in a priority, we make them add up to
# this number. It fits a signed 32-bit integer.
_WEIGHT_SUM = 10**9

# IP address and port.
_Address = tuple[bytes, int]
# An instance's label for the access log, and the instance's host name if it uses HTTPS.
_Identity = tuple[str, str]
# Zone, sub-zone, weight and instance.
_Target = tuple[str, str, int, _Identity]


class Part(NamedTuple):
    """Instances that together get a percentage of a priority's calls."""

    instances: Sequence[Instance]
    pct: float
    is_weighted: bool
    # A prefix for the names of these instances' sub-zones (see ``_localities``). If a
    # failover service has a traffic split, each share of the split has a different
    # prefix, so that instances of different shares get different sub-zones.
    label: str


class _HasPort:
    tags = ()
    is_empty = False

    def matches(self, instance: Instance) -> bool:
        return instance.registration.port > 0


def without_endpoints(cluster: str) -> Resource:
    return Resource.of(
        cluster,
        {
            "@type": ResourceType.ENDPOINTS.value,
            "cluster_name": cluster,
            "endpoints": [],
        },
    )


class Endpoints:
    """Builds endpoints in two steps: ``priorities``, then ``document``.

    Between the steps, the calling code may wait for host names to be resolved.
    """

    def __init__(
        self,
        catalog: Catalog,
        hosts: HostAddresses,
        former: FormerPolicies,
        lane: Lane,
        strategy: str,
    ) -> None:
        """``strategy`` is the registry's default load balancing strategy."""
        self._strategy = strategy
        self._catalog = catalog
        self._former = former
        self._hosts = hosts
        self._lane = lane

    async def priorities(self, cluster: str, caller: ClientContext) -> list[list[Part]]:
        """Return a cluster's instances grouped by priority, the preferred ones first.

        The xDS client may still use older routes. If the current policy has no instance
        for this cluster, fall back to the recent policies that had the cluster.
        """
        name = service_in(cluster)
        present = self._catalog.policies.in_force(name)
        meanings = [
            (policy, found)
            for policy in (present, *[f.policy for f in self._former.recent(name)])
            if (found := share_in_policy(cluster, policy))
        ]
        for policy, (route, share) in meanings or [(present, share_in_name(cluster))]:
            # The client has already matched the call to this route, so assume that the
            # call has the headers that the route requires.
            chosen = replace(policy, routes=(replace(route, match={}),))
            service = Callee(name, self._catalog.service(name), chosen)
            call = CallKind(_HasPort(), caller.zone, route.match)
            if priorities := await self._of_share(service, call, share, caller):
                return priorities
        return []

    async def document(
        self,
        cluster: str,
        priorities: list[list[Part]],
        client: Client,
        caller: ClientContext,
    ) -> Document:
        """Return the endpoints of those instances whose addresses are known."""
        balancing = self._catalog.policies.in_force(service_in(cluster)).balancing
        is_hashed = (balancing.policy or self._strategy) == "consistent_hash"
        localities: list[Document] = []
        taken: set[_Address] = set()
        priority = 0
        for parts in priorities:
            targets = await self._targets(parts, taken)
            taken.update(targets)
            found = await self._localities(
                targets, priority, client, caller, is_hashed=is_hashed
            )
            localities += found
            priority += bool(found)
        document: Document = {
            "@type": ResourceType.ENDPOINTS.value,
            "cluster_name": cluster,
            "endpoints": localities,
        }
        if client is Client.ENVOY:
            factor = round(balancing.spill_factor * 100)
            document["policy"] = {"overprovisioning_factor": factor}
        return document

    async def _of_share(
        self, service: Callee, call: CallKind, own: int, caller: ClientContext
    ) -> list[list[Part]]:
        """Return the priorities for one share of a route's traffic split.

        ``own`` is the number of that share.

        A client switches to a backup priority after only a few failures. So the backups
        leave out risky instances that belong to another share, such as a canary.
        ``_backup`` makes an exception if ``may_retry_at_canary`` allows it.
        """
        priorities: list[list[Part]] = []
        served: set[str] = set()
        for at in destinations_in(self._catalog, service, call):
            if served and at.rank is not Rank.READY:
                break
            if at.name in served:
                continue
            # The client applies this service's own traffic split itself, by choosing
            # one of the service's clusters. It knows nothing of a failover service's
            # split. So if the calls go to a failover service, we include that service's
            # shares, and express their percentages as endpoint weights.
            is_ours = at.split is service.split_for(call)
            pcts: dict[Group, float] = defaultdict(float)
            for share in [own] if is_ours else at.split.in_use:
                if group := await self._first_group(at, share):
                    served.add(at.name)
                    is_drawn = is_ours and group.share == own
                    if not priorities or is_drawn or not group.risk:
                        pcts[group] += 100 if is_ours else at.split.pcts[share]
            needs_backup = caller.has_opted_in and is_ours and pcts and not priorities
            priorities += _by_zone(at, pcts)
            if needs_backup:
                priorities += await self._backup(service, at, *pcts)
        return priorities

    async def _backup(
        self, service: Callee, at: Destination, group: Group
    ) -> list[list[Part]]:
        """Return a backup priority for a share that has very few instances.

        A share is one part of a traffic split, and has its own xDS cluster. A retry
        cannot leave its cluster, so it might find no other instance to go to. We
        therefore add the instances of another share as a backup.

        A share gets this backup if it has one instance, or two risky instances such as
        canaries. A share with two stable instances gets none. If one of the two were
        ejected, the client would move a part of the calls to the backup.
        """
        takes_canary = may_retry_at_canary(service.policy, self._strategy)
        if len(group.instances) <= (2 if group.risk else 1):
            safest_first = sorted(at.split.in_use, key=at.split.risk)
            async for share in self._lane.paced(safest_first):
                other = at.group(share)
                if other and other is not group and (takes_canary or not other.risk):
                    return _by_zone(at, {other: 100})
        return []

    async def _first_group(self, at: Destination, share: int) -> Group | None:
        """Return the instances that get the calls of one share of a traffic split.

        These are the share's own instances. If it has none, its calls go to the first
        share in ``at.split.substitutes`` that has instances.

        This is like taking the first item of ``at.groups``, but it lets other tasks run
        before it searches each share's instances.
        """
        for one in (share, *at.split.substitutes):
            await self._lane.pause()
            if group := at.group(one):
                return group
        return None

    async def _targets(
        self, parts: list[Part], taken: set[_Address]
    ) -> dict[_Address, _Target]:
        """Return the endpoints of one priority, by IP address and port.

        Addresses in ``taken`` are left out. Each endpoint is assigned to a sub-zone,
        and all endpoints in a sub-zone have the same weight; ``_localities`` says why.
        """
        targets: dict[_Address, _Target] = {}
        for part in parts:
            found = await self._resolve(part, taken)
            total = sum(weight for _, weight, _ in found.values()) or 1
            is_scaled = len(parts) > 1 or total > _WEIGHT_SUM
            scale = _WEIGHT_SUM * part.pct / 100 / total if is_scaled else 1
            async for some in self._lane.slices(found.items()):
                for address, (zone, weight, identity) in some:
                    # An instance may be in several shares of a traffic split.
                    _, sub_zone, so_far, _ = targets.get(address, ("", "", 0, ""))
                    # Name the sub-zone after the instance's own weight, not after the
                    # scaled weight. The scaled weight changes with the other instances,
                    # and gRPC reconnects when a sub-zone's name changes.
                    sub_zone += part.label + ("" if weight == 1 else f"weight-{weight}")
                    scaled = round(weight * scale) or 1
                    targets[address] = zone, sub_zone, so_far + scaled, identity
        return targets

    async def _resolve(
        self, part: Part, taken: set[_Address]
    ) -> dict[_Address, tuple[str, int, _Identity]]:
        """Return the zone, weight and identity for each IP address and port.

        If several instances share an address, the result does not depend on their
        order.
        """
        found: dict[_Address, tuple[str, int, _Identity]] = {}
        async for some in self._lane.slices(part.instances):
            for each in (instance.registration for instance in some):
                weight = (each.weight or 1) if part.is_weighted else 1
                values = each.zone, weight, (label_of(each), tls_host(each))
                host = self._hosts.name_of(each.host, each.datacenter)
                for ip in _of_one_family(self._hosts.of(host) or ()):
                    if (address := (ip, each.port)) not in taken:
                        found[address] = min(values, found.get(address, values))
        return found

    async def _localities(
        self,
        targets: dict[_Address, _Target],
        priority: int,
        client: Client,
        caller: ClientContext,
        *,
        is_hashed: bool,
    ) -> list[Document]:
        # gRPC's round robin ignores the weights of endpoints, and uses only the weights
        # of localities. Endpoints therefore get a separate sub-zone (a locality) for
        # each weight. gRPC's ring hash may multiply the two kinds of weights, so for
        # ring hash we send a single locality instead.
        is_grpc = client is Client.GRPC
        is_ring = is_grpc and is_hashed
        by_locality: defaultdict[tuple[str, str], list[Document]] = defaultdict(list)
        weights: Counter[tuple[str, str]] = Counter()
        await self._lane.pause()
        async for some in self._lane.slices(sorted(targets)):
            for address in some:
                zone, sub_zone, weight, (label, host) = targets[address]
                locality = ("", "") if is_ring else (zone, sub_zone if is_grpc else "")
                endpoint = _endpoint(*address, weight)
                # An Envoy that has not set OPT_IN_KEY calls https instances without
                # TLS, and fails. For such an Envoy, we give https instances no label
                # for the access log, so that the failed calls do not count against the
                # instances.
                if not is_grpc and (caller.has_opted_in or not host):
                    endpoint["metadata"] = endpoint_metadata(label)
                    if host:
                        require_tls(endpoint, host)
                by_locality[locality].append(endpoint)
                weights[locality] += weight
        return [
            {
                "locality": {"zone": zone, "sub_zone": sub_zone},
                "priority": priority,
                "load_balancing_weight": 1 if is_ring else weights[zone, sub_zone],
                "lb_endpoints": by_locality[zone, sub_zone],
            }
            for zone, sub_zone in sorted(by_locality)
        ]


def _by_zone(at: Destination, pcts: dict[Group, float]) -> list[list[Part]]:
    """Divide groups of instances into a first priority and a backup, by zone.

    ``pcts`` has each group's percentage of the calls. Instances in the caller's zone
    come first, and those in other zones are the backup. An empty priority is left out.

    If the caller's zone has lost capacity, the client cannot tell, because it gets only
    the healthy instances. In that case we put the other zones into the first priority
    too, with weights that send a part of the calls there.
    """
    first: list[Part] = []
    backup: list[Part] = []
    is_weighted = at.policy.balancing.policy != "round_robin"
    for group, pct in pcts.items():
        label = f"share-{group.share}/" if len(pcts) > 1 else ""
        near_pct = pct * group.near_fraction
        first.append(Part(group.near or group.instances, near_pct, is_weighted, label))
        if near_pct < pct:
            first.append(Part(group.far, pct - near_pct, is_weighted, label))
        elif group.far:
            backup.append(Part(group.far, pct, is_weighted, label))
    return [parts for parts in (first, backup) if parts]


def _of_one_family(addresses: Sequence[bytes]) -> Sequence[bytes]:
    """Return a host's IPv4 addresses, or its IPv6 addresses if it has no others.

    We prefer IPv4 because ``localhost`` also resolves to ``::1``, where few services
    listen.
    """
    if len(addresses) == 1:
        return addresses
    return [address for address in addresses if len(address) == 4] or addresses


def _endpoint(address: bytes, port: int, weight: int) -> Document:
    family = socket.AF_INET if len(address) == 4 else socket.AF_INET6
    where = {"address": socket.inet_ntop(family, address), "port_value": port}
    return {
        "endpoint": {"address": {"socket_address": where}},
        "health_status": "HEALTHY",
        "load_balancing_weight": weight,
    }
