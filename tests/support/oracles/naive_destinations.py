"""Says who gets a call in a world of ``random_worlds``, and with which share.

It follows docs/reference/routing.md, imports nothing from the product, and works
everything out again for each question.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from tests.support.random_worlds import Call, Instance, Service, World

# A subset, and its percentage of the calls.
Share = tuple[dict, float]
# The part of the calls that each instance gets, by id. The parts add up to 1.
Shares = dict[str, float]


def shares(world: World, call: Call, client: str = "pick") -> Shares:
    """Return who gets the first tries; nothing if they fail.

    ``client`` is "pick", "library" or "xds".
    """
    return next(filter(None, _in_order(world, call, client)), {})


def _in_order(world: World, call: Call, client: str) -> Iterator[Shares]:
    policy = policy_of(world, call.service)
    own_split = _split(world, call.service, call)
    for rank in ("ready", "held back", "cut off"):
        for name in (call.service, *policy.get("failover", ())):
            split = _split(world, name, call)
            found = [x for x in _ranked(world, name)[rank] if _has_tag(x, call.tag)]
            is_for_leader = call.tag == "leader" or any(
                map(_asks_for_leader, (own_split, split))
            )
            if is_for_leader and "@" not in call.service:
                found = [one for one in found if not is_remote(one)]
            balancing = policy_of(world, name).get("balancing", {})
            if call.zone and balancing.get("zone") == "require":
                found = [one for one in found if one.zone == call.zone]
            if name == f"{call.service}@west":
                found = _at_other_addresses(found, world.services[call.service])
                if _is_of_release(own_split):
                    split = own_split
            yield _divided(world, name, call, client, split, found)


def policy_of(world: World, name: str) -> dict:
    return {} if "@" in name else world.services[name].policy


def is_remote(instance: Instance) -> bool:
    return "west" in instance.id


def retired_versions(service: Service) -> set[str]:
    """Return the versions that a release has rolled back or retired."""
    if service.release is None:
        return set()
    split = service.policy["routes"][-1]["split"]
    return {share["subset"]["version"] for share in split[:-1] if not share["pct"]}


def _in(service: Service, *conditions: str) -> list[Instance]:
    return [one for one in service.instances if one.condition in conditions]


def _at_other_addresses(remote: list[Instance], ours: Service) -> list[Instance]:
    taken = {one.address for one in ours.instances}
    return [one for one in remote if one.address not in taken]


def stand_ins(world: World, name: str) -> list[Instance]:
    """Return the remote instances that a service lists by the link's failover."""
    service = world.services[name]
    if name not in world.fails_over or _in(service, "healthy"):
        return []
    return _at_other_addresses(_in(world.services[f"{name}@west"], "healthy"), service)


def _ranked(world: World, name: str) -> dict[str, list[Instance]]:
    service = world.services[name]
    if "@" in name:
        ready, cut_off, remote, west = [], [], _in(service, "healthy"), service
    else:
        ready, cut_off = _in(service, "healthy"), _in(service, "open")
        remote = [replace(one, leads=False) for one in stand_ins(world, name)]
        west = world.services[f"{name}@west"]
    panic_pct = policy_of(world, name).get("balancing", {}).get("panic_pct", 0)
    if ready and 100 * len(ready) <= panic_pct * len(ready + cut_off):
        ready += cut_off
    retired = retired_versions(west)
    return {
        "ready": ready + [one for one in remote if one.version not in retired],
        "held back": [one for one in remote if one.version in retired],
        "cut off": cut_off,
    }


def _split(world: World, name: str, call: Call) -> list[Share]:
    """Return the shares of the first route that fits the call."""
    if call.tag != "leader":
        for route in policy_of(world, name).get("routes", ()):
            if call.is_beta or not route.get("match"):
                split = route.get("split") or [{"subset": route["subset"], "pct": 100}]
                return [(share["subset"], share["pct"]) for share in split]
    return [({}, 100)]


def _asks_for_leader(split: list[Share]) -> bool:
    return all("leader" in subset.get("tags", ()) for subset, pct in split if pct)


def _is_of_release(split: list[Share]) -> bool:
    *named, last = split
    return last == ({}, 0) and all(set(subset) == {"version"} for subset, _ in named)


def _has_tag(instance: Instance, tag: str) -> bool:
    return instance.leads if tag == "leader" else tag in ("", *instance.tags)


def _fits(instance: Instance, subset: dict) -> bool:
    return (
        subset.get("version") in (None, instance.version)
        and subset.get("zone") in (None, instance.zone)
        and all(_has_tag(instance, tag) for tag in subset.get("tags", ()))
    )


def _divided(world, name, call, client, split, found) -> Shares:
    groups = [(s, pct, [one for one in found if _fits(one, s)]) for s, pct in split]
    if _is_of_release(split):
        named = {subset.get("version") for subset, _ in split}
        unnamed = [x for x in found if is_remote(x) and x.version not in named]
        groups.insert(1, ({}, 0, unnamed))
    filled = [group for group in groups if group[2]]
    result = Counter()
    for group in groups if filled else ():
        subset, _, members = group if group[2] else filled[0]
        balancing = policy_of(world, name).get("balancing", {})
        source = name if "@" in name or not is_remote(members[0]) else f"{name}@west"
        registered = [
            one
            for one in world.services[source].instances
            if one.condition != "crashed"
            and _fits(one, subset)
            and _has_tag(one, call.tag)
        ]
        for part, zone in _by_zone(members, registered, balancing, call, client):
            weights = _weights(zone, balancing, client)
            for id, weight in weights.items():
                result[id] += group[1] / 100 * part * weight / sum(weights.values())
    return dict(+result)


def _by_zone(members, registered, balancing, call, client):
    """Return groups of instances, each with its part of the calls."""
    if any(one.weight for one in members):
        members = [one for one in members if one.weight]
        registered = [one for one in registered if one.weight]
    near = [one for one in members if one.zone == call.zone]
    far = [one for one in members if one.zone != call.zone]
    if not (call.zone and near and far) or balancing.get("zone") == "ignore":
        return [(1, members)]
    if client == "library" and "spill_factor" not in balancing:
        return [(1, near)]
    healthy = len(near) / sum(one.zone == call.zone for one in registered)
    stays = min(1, healthy * balancing.get("spill_factor", 1.4))
    if client == "xds" and stays < 1:
        return [(1, members)]
    return [(stays, near), (1 - stays, far)]


def _weights(members: list[Instance], balancing: dict, client: str) -> dict[str, int]:
    default = "weighted" if client == "xds" else "round_robin"
    is_even = balancing.get("policy", default) == "round_robin"
    return {one.id: 1 if is_even else one.weight or 1 for one in members}
