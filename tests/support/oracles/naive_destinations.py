"""Says which instances of a random world get a call, and with which shares.

It follows the manual, imports nothing from the product, and works everything out again
for each question. A ``client`` is "pick", "library" or "xds". Wherever the code
checks ``client``, it models a difference that python-library.md or xds.md lists.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from tests.support.random_worlds import GONE, Call, Instance, Release, Service, World

# Subsets, each with its percentage of the calls.
Split = list[tuple[dict, float]]
UNROUTED: Split = [({}, 100)]


@dataclass
class Group:
    """The instances that fit one share of a split."""

    pct: float
    registered: list[Instance]
    # Active instances take the calls. The reserve has weight 0.
    active: list[Instance]
    reserve: list[Instance]


@dataclass
class Place:
    """The instances of one rank in one service."""

    service: str
    rank: str
    split: Split
    # The first group with an instance also takes the calls of the empty groups.
    groups: list[Group]

    def takers(self, without: Collection[int] = ()) -> list[tuple[float, Group]]:
        """Return the group for each share above 0 %, if some addresses are left out."""
        filled = [one for one in self.groups if _except(one.active, without)]
        used = [one for one in self.groups if one.pct and filled]
        return [(one.pct, one if one in filled else filled[0]) for one in used]

    @property
    def instances(self) -> list[Instance]:
        return [one for group in self.groups for one in group.active + group.reserve]


def places(world: World, call: Call, client: str = "pick") -> list[Place]:
    """Return the places that have an instance for a call. The first one gets it."""
    routes = policy_of(world, call.service).get("routes", ())
    if client == "xds" and not any(route.get("match") for route in routes):
        call = replace(call, is_beta=False)  # xDS has no cluster for beta calls then.
    ours = split_of(world, call.service, call)
    found = []
    for rank in ("ready", "held back", "cut off"):
        for name in (call.service, *policy_of(world, call.service).get("failover", ())):
            split = split_of(world, name, call)
            if name == f"{call.service}@west" and is_of_release(ours):
                split = ours
            candidates = _candidates(world, name, call)
            groups = [
                _group(world, name, rank, pct, members)
                for pct, members in _divided(candidates, split)
            ]
            found.append(Place(name, rank, split, groups))
    return [one for one in found if one.instances]


def shares(world: World, call: Call, client: str = "pick") -> dict[str, float]:
    """Return each id's part of the first tries; nothing if they fail."""
    result = Counter()
    for place in places(world, call, client)[:1]:
        balancing = policy_of(world, place.service).get("balancing", {})
        default = "weighted" if client == "xds" else "round_robin"
        even = ["round_robin"] + ["least_connections"] * (client != "xds")
        is_even = (call.strategy or balancing.get("policy", default)) in even
        for pct, group in place.takers():
            for part, members in _by_zone(group, balancing, call, client):
                weights = {x.id: 1 if is_even else x.weight or 1 for x in members}
                for id, weight in weights.items():
                    result[id] += pct / 100 * part * weight / sum(weights.values())
    return dict(+result)


def by_id(world: World) -> dict[str, Instance]:
    return {x.id: x for service in world.services.values() for x in service.instances}


def summed(world: World, parts: dict[str, float], field: str) -> Counter:
    sums, instances = Counter(), by_id(world)
    for id, part in parts.items():
        sums[getattr(instances[id], field)] += part
    return sums


def version_pcts(world: World, call: Call) -> dict[str, float]:
    """Return each version's percentage, without calls that go to another service."""
    ours = {i: p for i, p in shares(world, call).items() if i.startswith("shop")}
    return {v: 100 * part for v, part in summed(world, ours, "version").items()}


def after_excluding(
    found: list[Place], excluded: Collection[int], client: str
) -> list[Instance]:
    """Return the instances that may get a call that excludes some addresses."""
    for place in found:
        if active := [x for _, group in place.takers(excluded) for x in group.active]:
            return _except(active, excluded)
        if client == "library" and (reserve := _except(place.instances, excluded)):
            return reserve
    return after_excluding(found, (), "pick") if client == "library" else []


def is_proven(world: World, place: Place, instance: Instance) -> bool | None:
    """False for a canary, and for retired or held-back versions.

    None where the manual does not say: in a split that was written by hand, and for a
    version that has come after the release.
    """
    service, version = (
        world.services[place.service.removesuffix("@west")],
        instance.version,
    )
    if is_held_back(world, instance):
        return False
    if len(place.split) == 1:
        return True
    if not service.release or place.split != _split(service.policy["routes"][-1]):
        return None
    pcts = {subset.get("version"): pct for subset, pct in place.split}
    if version not in pcts:
        return is_remote(instance) or None
    return pcts[version] > 0 and service.release != Release(version, "running")


def must_be_down(world: World) -> bool:
    """True if calls to `shop` fail, unless it lists nothing and has `expect 0`."""
    is_accepted = world.services["shop"].expected == 0 and not listed(world, "shop")
    return not shares(world, Call()) and not is_accepted


def may_be_down(world: World) -> bool:
    """An empty list is an outage, even if a policy's failover serves some callers."""
    shop, fails = world.services["shop"], not shares(world, Call())
    beta = Call(is_beta=True)
    if stand_ins(world, "shop") and is_for_leader(world, "shop", beta):
        fails |= not shares(world, beta)
    if shop.expected != 0:
        return fails or not listed(world, "shop")
    names = ("shop", *shop.policy.get("failover", ()))
    is_barred = any(_in(world.services[name], "forced_open") for name in names[1:])
    return fails and (is_barred or any(listed(world, name) for name in names))


def listed(world: World, name: str) -> list[Instance]:
    service = world.services[name]
    return _in(service, "healthy") or stand_ins(world, name) or _in(service, "open")


def stand_ins(world: World, name: str) -> list[Instance]:
    """Return the remote instances that a service lists by the link's failover."""
    service = world.services[name]
    if name not in world.fails_over or _in(service, "healthy"):
        return []
    return _except(listed(world, f"{name}@west"), _addresses(service))


def policy_of(world: World, name: str) -> dict:
    return {} if "@" in name else world.services[name].policy


def split_of(world: World, name: str, call: Call) -> Split:
    """Return the split of the first route that fits the call."""
    for route in policy_of(world, name).get("routes", ()):
        if call.tag != "leader" and (call.is_beta or not route.get("match")):
            return _split(route)
    return UNROUTED


def is_of_release(split: Split) -> bool:
    *named, last = split
    return last == ({}, 0) and all(set(subset) == {"version"} for subset, _ in named)


def is_for_leader(world: World, name: str, call: Call) -> bool:
    used = [subset for subset, pct in split_of(world, name, call) if pct]
    return call.tag == "leader" or all("leader" in s.get("tags", ()) for s in used)


def is_remote(instance: Instance) -> bool:
    return "west" in instance.id


def is_held_back(world: World, instance: Instance) -> bool:
    """True if the west means to give this version none of its ordinary calls."""
    west = world.services[instance.id.partition("-")[0] + "@west"]
    routes = [one for one in west.policy.get("routes", ()) if not one.get("match")]
    if not (is_remote(instance) and routes):
        return False
    split, version = _split(routes[0]), instance.version
    if is_of_release(split):  # A version that arrives later will get a share.
        return not version or ({"version": version}, 0) in split
    return all(
        subset.get("version", version) != version for subset, pct in split if pct
    )


def _split(route: dict) -> Split:
    split = route.get("split") or [{"subset": route["subset"], "pct": 100}]
    return [(share["subset"], share["pct"]) for share in split]


def _in(service: Service, condition: str) -> list[Instance]:
    return [one for one in service.instances if one.condition == condition]


def _addresses(service: Service) -> set[int]:
    return {one.address for one in service.instances}


def _except(instances: list[Instance], addresses: Collection[int]) -> list[Instance]:
    return [one for one in instances if one.address not in addresses]


def _candidates(world: World, name: str, call: Call) -> list[Instance]:
    """Return the instances of a service that suit a call, whatever their health."""
    found = [one for one in world.services[name].instances if one.condition not in GONE]
    found += [replace(one, leads=False) for one in stand_ins(world, name)]
    if name != call.service:
        found = _except(found, _addresses(world.services[call.service]))
    if "@" not in call.service and (
        is_for_leader(world, call.service, call) or is_for_leader(world, name, call)
    ):
        found = [one for one in found if not is_remote(one)]
    use = policy_of(world, name).get("balancing", {}).get("zone")
    if call.zone and use == "require":
        found = [one for one in found if one.zone == call.zone]
    return [one for one in found if _has_tag(one, call.tag)]


def _has_tag(instance: Instance, tag: str) -> bool:
    return instance.leads if tag == "leader" else tag in ("", *instance.tags)


def _fits(instance: Instance, subset: dict) -> bool:
    return (
        subset.get("version") in (None, instance.version)
        and subset.get("zone") in (None, instance.zone)
        and all(_has_tag(instance, tag) for tag in subset.get("tags", ()))
    )


def _divided(found: list[Instance], split: Split) -> Iterator[tuple[float, list]]:
    for number, (subset, pct) in enumerate(split):
        yield pct, [one for one in found if _fits(one, subset)]
        if number == 0 and is_of_release(split):
            named = {subset.get("version") for subset, _ in split}
            yield 0, [x for x in found if is_remote(x) and x.version not in named]


def _group(world: World, name: str, rank: str, pct: float, members: list) -> Group:
    in_west = {one.id for one in listed(world, name.removesuffix("@west") + "@west")}
    cut_off = [x for x in members if x.condition == "open" and not is_remote(x)]
    healthy = [x for x in members if x.condition == "healthy" or x.id in in_west]
    if rank == "cut off":
        return Group(pct, members, [] if healthy else cut_off, [])
    if rank == "ready":
        members = [one for one in members if not is_held_back(world, one)]
    healthy = [x for x in healthy if is_held_back(world, x) == (rank == "held back")]
    active = [one for one in healthy if one.weight] or healthy
    reserve = [one for one in healthy if one not in active and rank == "ready"]
    panic_pct = policy_of(world, name).get("balancing", {}).get("panic_pct", 0)
    is_few = 0 < 100 * len(active) <= panic_pct * len(active + cut_off)
    if is_few and not is_remote(active[0]):
        active += cut_off
    return Group(pct, members, active, reserve)


def _by_zone(group: Group, balancing: dict, call: Call, client: str) -> list[tuple]:
    """Return parts of a group's calls, each with the instances that get it."""
    near = [one for one in group.active if one.zone == call.zone]
    far = [one for one in group.active if one.zone != call.zone]
    is_panic = any(x.condition == "open" and not is_remote(x) for x in group.active)
    if (
        not (call.zone and near and far)
        or is_panic
        or balancing.get("zone") == "ignore"
    ):
        return [(1, group.active)]
    if client == "library" and "spill_factor" not in balancing:
        return [(1, near)]
    in_zone = [one for one in group.registered if one.zone == call.zone]
    needed = [one for one in in_zone if one.weight or not near[0].weight]
    stays = min(1, balancing.get("spill_factor", 1.4) * len(near) / len(needed))
    return [(stays, near), (1 - stays, far)]
