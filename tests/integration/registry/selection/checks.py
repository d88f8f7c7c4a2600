"""Compares each part of the product that says where calls go with the naive model."""

import json
import re
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from math import log
from random import Random
from types import SimpleNamespace

import pytest

from registry.client import NoInstance
from registry.client.calling.attempts import Attempts
from registry.client.calling.calls import Calls
from registry.discovery.reads import EVERY
from registry.errors import NoAvailableInstance, UnknownService
from registry.routing.picks.request import PickRequest
from registry.state.catalog.outages.setbacks import LOOKS_OF_A_MISS
from tests.integration.registry.selection.stage import FIRST_PORT, HOST, Stage
from tests.support.oracles import naive_destinations as model
from tests.support.random_worlds import BETA, NAMES, Call, Release, World

MAX_TRIES = 6
# A sample of the first size may only raise a suspicion. One of the second size decides.
FEW, MANY = 100, 4_000
# The chances that a correct share looks so wrong.
SUSPICIOUS, IMPOSSIBLE = 0.02, 1e-14


def _ignore(*_, **__) -> None:
    pass


# These calls report nothing, as reports would open breakers.
_CALLS = Calls(SimpleNamespace(misses=set()), SimpleNamespace(count=_ignore), None)


def _ids(instances) -> set[str]:
    return {one.id for one in instances}


def _id(instance) -> str:
    return instance.service_id.removesuffix("@west")


def _headers(call: Call) -> dict[str, str]:
    return {"x-beta": "1"} if call.is_beta else {}


def _hashes(world: World, name: str) -> bool:
    balancing = model.policy_of(world, name).get("balancing", {})
    return balancing.get("policy") == "consistent_hash"


def _without_hashing(world: World, call: Call) -> Call:
    """A ring needs keys, and follows the weights only roughly."""
    hashes = any(_hashes(world, name) for name in NAMES)
    return replace(call, strategy="weighted") if hashes else call


def _picks(stage: Stage, call: Call, **options) -> Callable[[], list[str]]:
    """Return a function that gives the picked id and its alternates; [""] for none."""
    request = PickRequest(
        call.service,
        call.strategy,
        zone=call.zone,
        filters=replace(EVERY, tags=(call.tag,) if call.tag else ()),
        attributes=BETA if call.is_beta else {},
        **options,
    )

    def pick() -> list[str]:
        try:
            picked = stage.east.context.picker.pick(request)
        except NoAvailableInstance, UnknownService:
            return [""]
        return [_id(one.registration) for one in (picked.instance, *picked.alternates)]

    return pick


def _library_picks(stage: Stage, call: Call, **options) -> Callable[[], list[str]]:
    options |= {"zone": call.zone, "tag": call.tag or (), "headers": _headers(call)}
    if call.strategy:
        options["policy"] = call.strategy

    def pick() -> list[str]:
        try:
            return [_id(stage.views[call.service].pick(**options))]
        except NoInstance:
            return [""]

    return pick


PICKERS = {"pick": _picks, "library": _library_picks}


def _is_plausible(seen: float, share: float, size: int, chance: float) -> bool:
    """Chernoff's bound. Balancers that take turns stray less than independent draws."""
    if abs(seen - share) < 0.005:
        return True
    pairs = (seen, share), (1 - seen, 1 - share)
    return size * sum(a * log(a / b) for a, b in pairs if a > 0) < -log(chance)


async def first_tries(stage: Stage, call: Call, random: Random) -> None:
    world, call = stage.world, _without_hashing(stage.world, call)
    for client, picker in PICKERS.items():
        expected, pick = model.shares(world, call, client), picker(stage, call)
        if not expected:
            assert pick() == [""], client
            continue
        for size, chance in ((FEW, SUSPICIOUS), (MANY, IMPOSSIBLE)):
            counts = Counter(pick()[0] for _ in range(size))
            seen = {id: count / size for id, count in counts.items()}
            assert seen.keys() <= expected.keys(), (client, seen, expected)
            if all(
                _is_plausible(
                    model.summed(world, seen, field)[value], share, size, chance
                )
                for field in ("id", "version", "zone")
                for value, share in model.summed(world, expected, field).items()
            ):
                break
        else:
            raise AssertionError((client, seen, expected))


async def exclusions(stage: Stage, call: Call, random: Random) -> None:
    """Exclude one picked address after the other, until none is left."""
    world, call = stage.world, _without_hashing(stage.world, call)
    places, instances = model.places(world, call), model.by_id(world)
    for client, picker in PICKERS.items():
        excluded = set()
        while True:
            allowed = _ids(model.after_excluding(places, excluded, client)) or {""}
            exclude = frozenset(f"{HOST}:{FIRST_PORT + one}" for one in excluded)
            more = {"count": 3} if client == "pick" else {}
            ids = picker(stage, call, exclude=exclude, **more)()
            assert len(allowed & {*ids}) == len(ids), (client, ids, allowed, excluded)
            if ids == [""] or instances[ids[0]].address in excluded:
                break
            excluded.add(instances[ids[0]].address)


async def keys(stage: Stage, call: Call, random: Random) -> None:
    """A key has one side of a split, and one instance on a ring, for every caller."""
    for place in model.places(stage.world, call)[:1]:
        sides = [_ids(group.active) for _, group in place.takers()]
        for key in (f"user-{random.random()}" for _ in range(4)):
            picks = [picker(stage, call, key=key) for picker in PICKERS.values()]
            ids = {pick()[0] for pick in picks * 2}
            assert any(ids <= side for side in sides), (key, ids, sides)
            if _hashes(stage.world, place.service) and not call.zone:
                assert len(ids) == 1, (key, ids)


def failed_tries(stage: Stage, call: Call, refusing: set[str], key: str) -> list[str]:
    """Let each try of a request fail; at the ``refusing`` ids, without a connection."""
    view, tried = stage.views[call.service], []
    options = {"zone": call.zone, "key": key, "attempts": MAX_TRIES}
    options["tag"] = (call.tag,) if call.tag else ()
    limits = {"connect_s": None, "answer_s": None}
    with Attempts(_CALLS, view, options, "GET", _headers(call), **limits) as attempts:
        while True:
            tried.append(attempts.call.instance)
            outcome = "connect_error" if _id(tried[-1]) in refusing else "reset"
            if not attempts.failed(outcome):
                break
    # Otherwise the next checks would see the client avoid these instances.
    for each in (view, *view.standbys):
        for entries in ({}, each._router._entries):
            each._router._avoidance.update(entries, each.breaker)
        for instance in tried:
            each.began(instance)
            each.ended(instance, is_reached=True)
    return [_id(one) for one in tried]


async def retries(stage: Stage, call: Call, random: Random) -> None:
    """Let all tries fail, while none, some or all instances refuse connections."""
    places = model.places(stage.world, call)
    ids = dict.fromkeys(one.id for at in reversed(places) for one in at.instances)
    for chance in (0, 0.5, 1) if places else ():
        refusing = {id for id in ids if random.random() < chance}
        key = random.choice(("", "", "user"))
        tried = failed_tries(stage, call, refusing, key)
        judge_tries(stage.world, call, tried, refusing, key)


def judge_tries(
    world: World, call: Call, tried: list[str], refusing: set[str], key: str
) -> None:
    """Retries keep the order of places, and take no risk that they can avoid."""
    places = model.places(world, call)
    place_of = {one.id: at for at in reversed(places) for one in at.instances}
    instances = model.by_id(world)
    verdicts = {i: model.is_proven(world, place_of[i], instances[i]) for i in place_of}
    proven = {id for id, verdict in verdicts.items() if verdict}
    # An ejected instance that only a share of 0 % has is no safer than a canary.
    safer = {
        id
        for id in proven
        for group in place_of[id].groups
        if id in _ids(group.active + group.reserve)
        and (group.pct or instances[id].condition == "healthy")
    }
    story = tried, refusing, verdicts, key
    assert tried[0] in model.shares(world, call, "library"), ("wrong first try", story)
    assert {*tried} <= place_of.keys(), ("forbidden instance", story)
    assert len(tried) == MAX_TRIES or {*tried} >= proven, ("gave up early", story)
    for number, id in enumerate(tried[1:], 1):
        before, place = {*tried[:number]}, place_of[id]
        earlier = places[: places.index(place)]
        for one in earlier:
            assert _ids(one.instances) <= before, ("skipped a place", story)
        if id in before:
            alike = [x for x in place.instances if x.version == instances[id].version]
            rivals = alike if len(place.split) > 1 else place.instances
            assert _ids(rivals) & proven <= before, ("repeated early", story)
            if id in refusing:
                assert before <= refusing, ("repeated a refusal", story)
        elif verdicts[id] is False and not key:
            untried = _ids(place.instances) - before
            assert not untried & safer, ("skipped a safer one", story)
            assert before & safer <= refusing, ("left a reachable one", story)


async def _discover(stage: Stage, kind: str, names, node: dict) -> list[dict]:
    body = {"node": node, "resource_names": list(names)}
    answer = await stage.east.request("POST", f"/v3/discovery:{kind}", body=body)
    return answer.json["resources"]


def _fits(route: dict, call: Call) -> bool:
    headers = [one for one in route["match"]["headers"] if one["name"] != ":method"]
    wanted = {one["name"]: one["string_match"]["exact"] for one in headers}
    return wanted.items() <= _headers(call).items()


def _weights(localities: list[dict], *, by_locality: bool = False) -> dict[int, float]:
    """Return the weight of each address. gRPC's round robin sees only localities'."""
    weights = {}
    for locality in localities:
        even = locality["load_balancing_weight"] / len(locality["lb_endpoints"])
        for one in locality["lb_endpoints"]:
            port = one["endpoint"]["address"]["socket_address"]["port_value"]
            assert port - FIRST_PORT not in weights
            own = one["load_balancing_weight"]
            weights[port - FIRST_PORT] = even if by_locality else own
    return weights


async def xds(stage: Stage, call: Call, random: Random) -> None:
    """The first priority has the exact shares, and no backup is forbidden."""
    world, call = stage.world, replace(call, tag="")
    # A kind of call keeps its client, so that it meets the same caches after a change.
    agent, is_stable = Random(f"{stage.seed}{call}").choice(
        (("envoy", False), ("envoy", True), ("gRPC Go", True))
    )
    node = {
        "user_agent_name": agent,
        "locality": {"zone": call.zone},
        "metadata": {"registry_stable_names": is_stable},
    }
    (routes,) = await _discover(stage, "routes", [call.service], node)
    to = next(
        r["route"] for r in routes["virtual_hosts"][0]["routes"] if _fits(r, call)
    )
    split = to.get("weighted_clusters", {}).get("clusters", ())
    clusters = {one["name"]: one["weight"] for one in split} or {to["cluster"]: 1}
    by_locality = agent != "envoy" and not _hashes(world, call.service)
    allowed = {
        x.address for at in model.places(world, call, "xds") for x in at.instances
    }
    seen = Counter()
    for cluster in await _discover(stage, "endpoints", clusters, node):
        addresses = _weights(cluster["endpoints"]).keys()
        assert addresses <= allowed, (node, addresses, allowed)
        first = [one for one in cluster["endpoints"] if one["priority"] == 0]
        weights = _weights(first, by_locality=by_locality)
        part = clusters[cluster["cluster_name"]] / sum(clusters.values())
        seen.update({at: part * w / sum(weights.values()) for at, w in weights.items()})
    expected = model.summed(world, model.shares(world, call, "xds"), "address")
    assert {**seen} == pytest.approx({**expected}, rel=0.02), (node, seen, expected)


async def route_command(stage: Stage, call: Call) -> None:
    options = ["--key", "user", "--zone", call.zone, "--output", "json"]
    options += ["--tag", call.tag] * bool(call.tag)
    options += ["--attr", "header.x-beta=1"] * call.is_beta
    result = await stage.command("route", call.service, *options)
    if expected := model.shares(stage.world, call):
        assert result.exit_code == 0, result.output
        picked = json.loads(result.stdout)["instance"]["service_id"]
        assert picked.removesuffix("@west") in expected, (picked, expected)
    else:
        is_unknown = json.loads(result.stderr).get("code") == "unknown_service"
        assert result.exit_code == (1 if is_unknown else 3), result.output


def _assert_printed(pairs, expected: dict[str, float], output: str) -> None:
    printed = {v if v[0] == "v" else "": float(pct) for v, pct in pairs if float(pct)}
    assert printed == pytest.approx(expected, abs=0.06), (output, expected)


async def policy_command(stage: Stage) -> None:
    world, policy = stage.world, json.dumps(stage.world.services["shop"].policy)
    result = await stage.command(
        "policy", "shop", "set", "-", "--dry-run", stdin=policy
    )
    assert result.exit_code == 0, result.output
    lines = re.findall("Real shares.*", result.output)
    assert lines or not model.version_pcts(world, Call()), result.output
    for line in lines:
        call = Call(is_beta="x-beta" in line)
        pairs = re.findall(r"(v\d|\(no version\)) ([\d.]+) %", line)
        _assert_printed(pairs, model.version_pcts(world, call), line)
        assert ("the calls fail" in line) == (not model.shares(world, call)), line


async def canary_table(stage: Stage) -> None:
    result = await stage.command("canary", "shop")
    pairs = re.findall(r"^(\S+)\s.*?([\d.]+)%", result.stdout, re.MULTILINE)
    _assert_printed(pairs, model.version_pcts(stage.world, Call()), result.output)
    assert result.exit_code == (0 if pairs else 1), result.output


async def rollback(stage: Stage) -> None:
    """`--abort` exits with 1 if the version still gets calls."""
    shop = stage.world.services["shop"]
    if shop.release is None or shop.release.phase == "promoted":
        return
    result = await stage.command("canary", "shop", "--abort")
    release = Release(shop.release.version, "rolled_back")
    stage.world = stage.world.having("shop", policy=stage.policy(), release=release)
    gets_calls = release.version in model.version_pcts(stage.world, Call())
    assert result.exit_code == gets_calls, result.output


async def _state_after_picks(stage: Stage, tag: str = "") -> tuple[str, list[str]]:
    """Keep asking over HTTP, as a caller does. Return the health and the problems."""
    expected = model.shares(stage.world, Call(tag=tag)) or {""}
    # Without options, a pick takes the fast path.
    options = [f"tag={tag}"] * bool(tag) + ["key=user"] * _hashes(stage.world, "shop")
    for _ in range(LOOKS_OF_A_MISS):
        answer = await stage.east.get(f"/route/shop?{'&'.join(options)}".rstrip("?"))
        picked = answer.json["instance"]["service_id"] if answer.status == 200 else ""
        assert picked.removesuffix("@west") in expected, (answer.body, expected)
        await stage.callers.report()
    found = await stage.callers.state("shop")
    return found["health"], [one["code"] for one in found["problems"]]


async def state(stage: Stage) -> None:
    health, codes = await _state_after_picks(stage)
    if health == "down":
        assert model.may_be_down(stage.world), codes
    elif _is_known(stage):
        assert not model.must_be_down(stage.world), (health, codes)


async def page_for_tags(stage: Stage) -> None:
    """A failover must not hide that calls for a tag fail."""
    world, shop = stage.world, stage.world.services["shop"]
    is_empty = not model.listed(replace(world, fails_over=()), "shop")
    would_page = is_empty and shop.instances and shop.expected != 0
    if not (would_page and model.stand_ins(world, "shop")):
        return
    for tag in ("blue", "leader"):
        health, codes = await _state_after_picks(stage, tag)
        if model.shares(world, Call(tag=tag)):
            assert health != "down" or model.may_be_down(world), (tag, codes)
        else:
            assert health == "down" or "no_leader" in codes, (tag, health, codes)
            return


def _is_known(stage: Stage) -> bool:
    """A name that has never had an instance may be a typo, and pages nobody."""
    return "failover" in model.policy_of(stage.world, "shop") or any(
        world.services["shop"].instances or model.stand_ins(world, "shop")
        for world in stage.history
    )


OF_A_CALL = (first_tries, exclusions, keys, retries, xds)
OF_A_WORLD = (policy_command, canary_table, state)
# These leave traces that the model does not know, so no change may follow them.
AT_THE_END = (rollback, page_for_tags)
