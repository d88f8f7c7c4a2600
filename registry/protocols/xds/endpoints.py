"""The instances of a cluster as endpoints, in localities and priorities.

    listed -> subset -> weight 0 only if there are no others -> zone -> addresses

The steps are those of a pick. The priorities are: the caller's zone, the other zones,
and the same for each service of the policy's failover. gRPC rejects a gap between
priorities, an address that is there twice, and weights of 0 (gRFC A27).
"""

import socket
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from registry.budgets.pacer import Lane
from registry.catalog.policies.policy import Balancing, Policy, Subset, ZoneUse
from registry.catalog.records import ServiceView, is_forced_open
from registry.catalog.views import Catalog, is_listed
from registry.model import Instance, Registration, Status
from registry.names.remote_names import is_remote
from registry.protocols.host_addresses import HostAddresses
from registry.protocols.xds.former_policies import FormerPolicies
from registry.protocols.xds.resources import Client, Document, Resource, ResourceType
from registry.protocols.xds.subsets import (
    service_in,
    subsets_in_name,
    subsets_in_policy,
)
from registry.selection.routes import asks_for_leader
from registry.selection.subsets import is_in

# The largest sum of the weights of one priority.
_MAX_WEIGHT_SUM = 2**32 - 1

# Zone and sub-zone.
_Locality = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Group:
    """The instances of one priority."""

    registrations: Sequence[Registration]
    is_weighted: bool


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
    """Builds endpoints in two steps. Between them, a caller may wait for addresses."""

    def __init__(
        self, catalog: Catalog, hosts: HostAddresses, former: FormerPolicies, lane: Lane
    ) -> None:
        self._catalog = catalog
        self._former = former
        self._hosts = hosts
        self._lane = lane

    async def groups(self, cluster: str, zone: str) -> list[Group]:
        """Return the instances for a caller in a zone, the preferred ones first.

        The caller may still have former routes. So if the policy has no instance for
        this cluster, the recent policies that had the cluster decide.
        """
        service = service_in(cluster)
        present = self._catalog.policies.in_force(service)
        meanings = [
            (policy, subsets)
            for policy in (present, *[f.policy for f in self._former.recent(service)])
            if (subsets := subsets_in_policy(cluster, policy))
        ]
        for policy, subsets in meanings or [(present, subsets_in_name(cluster))]:
            groups = await self._of_service(service, policy, subsets, zone)
            tags = subsets[0].tags if subsets else ()
            for other in policy.failover:
                if is_remote(other) and asks_for_leader(tags):
                    continue
                its_policy = self._catalog.policies.in_force(other)
                groups += await self._of_service(other, its_policy, [Subset()], zone)
            if groups:
                return groups
        return []

    async def document(
        self, cluster: str, groups: list[Group], client: Client, strategy: str
    ) -> Document:
        """Return the endpoints of those instances whose addresses are known.

        ``strategy`` is the registry's default policy.
        """
        balancing = self._catalog.policies.in_force(service_in(cluster)).balancing
        locality_of = _by_zone
        if client is Client.GRPC:
            is_ring = (balancing.policy or strategy) == "consistent_hash"
            locality_of = _all_in_one if is_ring else _by_zone_and_weight
        localities: list[Document] = []
        taken: set[tuple[bytes, int]] = set()
        priority = 0
        for group in groups:
            found = await self._localities(group, priority, taken, locality_of)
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

    async def _of_service(
        self, service: str, policy: Policy, subsets: list[Subset], zone: str
    ) -> list[Group]:
        view = self._catalog.service(service)
        if view is None:
            return []
        balancing = policy.balancing
        for subset in subsets:
            if sides := await self._sides(view, subset, balancing, zone):
                is_weighted = balancing.policy != "round_robin"
                return [Group(side, is_weighted) for side in sides]
        return []

    async def _sides(
        self, view: ServiceView, subset: Subset, balancing: Balancing, zone: str
    ) -> list[list[Registration]]:
        """Return the instances to call, in one list or by zone; no list is empty."""
        is_required = bool(zone) and balancing.zone is ZoneUse.REQUIRE
        listed: list[Registration] = []
        cut_off: list[Registration] = []
        expected: Counter[str] = Counter()

        def is_wanted(instance: Instance) -> bool:
            each = instance.registration
            if not each.port or (is_required and each.zone != zone):
                return False
            return is_in(each, subset)

        async for part in self._lane.slices(view.preferring(is_wanted).instances):
            for instance in filter(is_wanted, part):
                each = instance.registration
                expected[each.zone] += bool(each.weight)
                if is_listed(instance, is_panic=False):
                    listed.append(each)
                elif instance.status is Status.HEALTHY and not is_forced_open(instance):
                    cut_off.append(each)
        # Breakers never empty a list.
        listed = listed or cut_off
        listed = [each for each in listed if each.weight] or listed
        if zone and balancing.zone is ZoneUse.PREFER:
            near = [each for each in listed if each.zone == zone]
            # Clients see no failed instances, so they cannot tell that a zone is weak.
            if near and len(near) * balancing.spill_factor >= expected[zone]:
                far = [each for each in listed if each.zone != zone]
                return [near, far] if far else [near]
        return [listed] if listed else []

    async def _localities(
        self,
        group: Group,
        priority: int,
        taken: set[tuple[bytes, int]],
        locality_of: Callable[[str, int], _Locality],
    ) -> list[Document]:
        targets: list[tuple[bytes, int, str, int]] = []
        async for part in self._lane.slices(group.registrations):
            for each in part:
                weight = (each.weight or 1) if group.is_weighted else 1
                host = self._hosts.name_of(each.host, each.datacenter)
                addresses = _of_one_family(self._hosts.of(host) or ())
                targets += [(one, each.port, each.zone, weight) for one in addresses]
        await self._lane.pause()
        # The version must not depend on the order of registrations.
        targets.sort()
        max_weight = _MAX_WEIGHT_SUM // max(1, len(targets))
        by_locality: defaultdict[_Locality, list[Document]] = defaultdict(list)
        weights: Counter[_Locality] = Counter()
        async for some in self._lane.slices(targets):
            for address, port, zone, weight in some:
                if (address, port) in taken:
                    continue
                taken.add((address, port))
                locality = locality_of(zone, weight)
                by_locality[locality].append(
                    _endpoint(address, port, min(weight, max_weight))
                )
                weights[locality] += min(weight, max_weight)
        is_ring = locality_of is _all_in_one
        return [
            {
                "locality": {"zone": zone, "sub_zone": sub_zone},
                "priority": priority,
                "load_balancing_weight": 1 if is_ring else weights[zone, sub_zone],
                "lb_endpoints": by_locality[zone, sub_zone],
            }
            for zone, sub_zone in sorted(by_locality)
        ]


def _by_zone(zone: str, weight: int) -> _Locality:
    return (zone, "")


def _by_zone_and_weight(zone: str, weight: int) -> _Locality:
    """gRPC's round robin follows only the weights of localities."""
    return (zone, "" if weight == 1 else f"weight-{weight}")


def _all_in_one(zone: str, weight: int) -> _Locality:
    """For its ring, gRPC may multiply the weights of a locality and its endpoints."""
    return ("", "")


def _of_one_family(addresses: Sequence[bytes]) -> Sequence[bytes]:
    """Prefer IPv4: ``localhost`` is often ``::1``, too, where few services listen."""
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
