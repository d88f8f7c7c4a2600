"""Random worlds as plain data: two services, in our datacenter and in the west.

Callers ask for `shop` or `shop@west`, and `spare` is there to fail over to.
``oracles.naive_destinations`` says where their calls must go.
"""

from dataclasses import dataclass, field, replace
from random import Random

NAMES = ("shop", "spare", "shop@west", "spare@west")
VERSIONS = ("v1", "v2", "v3")
ZONES = ("a", "b", "c")
# What the routes with a `match` look for.
BETA = {"header.x-beta": "1"}
# With these settings, breakers may cut off every instance, and stay open.
BREAKER = {"max_ejection_pct": 100, "min_healthy": 0, "open_ms": 300_000}
CONDITIONS = ("healthy", "unhealthy", "drained", "crashed", "open", "forced_open")
# Instances in these conditions are no longer registered.
GONE = ("crashed", "stopped_in_drain")


@dataclass(frozen=True)
class Instance:
    id: str
    # Stands for a host and a port. Only `shop` and `shop@west` share addresses.
    address: int
    version: str = ""
    zone: str = ""
    tags: tuple[str, ...] = ()
    weight: int = 1
    condition: str = "healthy"
    leads: bool = False


@dataclass(frozen=True)
class Release:
    """The last route of the service's policy is the split of this release."""

    version: str
    phase: str  # running, promoted or rolled_back


@dataclass(frozen=True)
class Service:
    instances: tuple[Instance, ...] = ()
    # The document of the HTTP API. For `shop@west`, it is the policy in the west.
    policy: dict = field(default_factory=dict)
    release: Release | None = None
    # True if an instance leads, or has led before.
    holds_elections: bool = False
    expected: int | None = None


@dataclass(frozen=True)
class World:
    services: dict[str, Service]
    # The link's `--failover-for`.
    fails_over: tuple[str, ...] = ()

    def having(self, name: str, **fields) -> World:
        """Return this world with some fields of one service replaced."""
        service = replace(self.services[name], **fields)
        return replace(self, services=self.services | {name: service})


@dataclass(frozen=True)
class Call:
    """A kind of call. The defaults describe an ordinary call."""

    service: str = "shop"
    tag: str = ""
    zone: str = ""
    # True if it has the attributes BETA.
    is_beta: bool = False
    # The caller's own balancing, in place of the policy's.
    strategy: str = ""


def draw_world(random: Random) -> World:
    services = {name: _service(random, name) for name in NAMES}
    return World(services, _fails_over(random))


def draw_calls(random: Random) -> list[Call]:
    """Return the ordinary calls, and some of the other kinds."""
    mixed = Call(
        random.choice(("shop", "shop", "shop@west")),
        random.choice(("", "blue", "leader")),
        random.choice(("", *ZONES)),
        random.random() < 0.5,
    )
    return [
        Call(),
        Call("shop@west"),
        Call(zone="a"),
        Call(tag=random.choice(("blue", "leader"))),
        Call(is_beta=True),
        mixed,
    ]


def draw_change(random: Random, world: World) -> World:
    """Return the world after one event, which leaves most of it as it was."""
    name = random.choice(("shop", "shop", "shop@west", *NAMES))
    service = world.services[name]
    kind = random.choice(("one", "policy") * 2 + ("all", "leader", "link", "strategy"))
    if kind == "strategy":
        balancing = {"policy": random.choice(("p2c", "least_connections"))}
        return world.having(name, policy=service.policy | {"balancing": balancing})
    if kind == "link":
        return replace(world, fails_over=_fails_over(random))
    if kind == "policy":
        policy, release = _policy(random, name, service.holds_elections)
        return world.having(name, policy=policy, release=release)
    if not service.instances:
        return world.having(name, **vars(_service(random, name)))
    if kind == "leader" and service.holds_elections:
        return world.having(name, instances=_elected(random, service.instances))
    hit = service.instances if kind == "all" else [random.choice(service.instances)]
    event = random.choice((*CONDITIONS, *GONE, "healthy", "upgraded", "stopped"))
    fields = {"condition": event, "leads": False}
    if event == "upgraded":
        fields |= {"condition": "healthy", "version": random.choice(VERSIONS)}
    changed = (replace(x, **fields) if x in hit else x for x in service.instances)
    left = tuple(one for one in changed if one.condition != "stopped")
    return world.having(name, instances=left)


def _fails_over(random: Random) -> tuple[str, ...]:
    return random.choice(((), (), ("shop",), ("shop",), ("shop", "spare")))


def _service(random: Random, name: str) -> Service:
    is_shop = name.startswith("shop")
    sizes = (0, 1, 1, 2, 2, 3, 4, 6, random.randint(7, 30)) if is_shop else (0, 1, 3)
    count = random.choice(sizes)
    first = 100 * NAMES.index(name)
    if name == "shop@west" and random.random() < 0.4:
        first = random.choice((0, 1))
    versions = random.sample(VERSIONS, random.randint(1, 3))
    if random.random() < 0.1:
        versions.append("")
    healthy_share = random.choice((0, 0, 0.5, 0.8, 1) if name == "shop" else (0.6, 1))
    troubles = random.sample(CONDITIONS[1:], random.choice((1, 2, 5)))
    instances = tuple(
        Instance(
            f"{name.replace('@', '-')}-{address}",
            address,
            random.choice(versions),
            random.choice(("a", "a", "b", "b", "")),
            random.choice(((), ("blue",))),
            random.choice((0, 1, 1, 1, 1, 3)),
            "healthy" if random.random() < healthy_share else random.choice(troubles),
        )
        for address in range(first, first + count)
    )
    holds_elections = bool(instances) and random.random() < 0.4
    if holds_elections:
        instances = _elected(random, instances)
    expected = random.choice((None, None, None, 0, 2)) if name == "shop" else None
    policy, release = _policy(random, name, holds_elections)
    return Service(instances, policy, release, holds_elections, expected)


def _elected(random: Random, instances: tuple[Instance, ...]) -> tuple[Instance, ...]:
    """Let a healthy instance lead, or none, as during a hand-over."""
    healthy = [one for one in instances if one.condition == "healthy"]
    leader = random.choice(healthy) if healthy and random.random() < 0.6 else None
    return tuple(replace(one, leads=one is leader) for one in instances)


def _policy(
    random: Random, name: str, holds_elections: bool
) -> tuple[dict, Release | None]:
    routes, release = [], None
    if random.random() < 0.3:
        routes.append({"match": BETA} | _route(random, holds_elections))
    kind = random.choice(("none", "by hand", "release"))
    if kind == "by hand":
        routes.append(_route(random, holds_elections))
    elif kind == "release":
        route, release = _release(random)
        routes.append(route)
    balancing = {
        "policy": random.choice(
            (None, None, "round_robin", "weighted", "weighted", "consistent_hash")
        ),
        "zone": random.choice((None, None, None, "require", "ignore")),
        "spill_factor": random.choice((None, None, 1.0, 2.0)),
        "panic_pct": random.choice((None, None, None, None, 50)),
    }
    others = {"shop": ["shop@west", "spare"], "spare": ["spare@west", "shop"]}.get(name)
    policy = {
        "routes": routes,
        "failover": others and random.sample(others, random.choice((0, 0, 1, 1, 2))),
        "balancing": {key: value for key, value in balancing.items() if value},
        "breaker": BREAKER,
    }
    return {key: value for key, value in policy.items() if value}, release


def _route(random: Random, holds_elections: bool) -> dict:
    subsets = [{"version": version} for version in VERSIONS]
    subsets += [{"tags": ["blue"]}, {"zone": "a"}, {"version": "v1", "zone": "b"}]
    if holds_elections:
        if random.random() < 0.4:
            return {"subset": {"tags": ["leader"]}}
        subsets.append({"tags": ["leader"]})
    if random.random() < 0.4:
        return {"subset": random.choice(subsets)}
    pcts = random.choice(((75, 25), (100, 0), (0, 60, 40), (50, 30, 20, 0)))
    shares = zip(random.sample([*subsets, {}], len(pcts)), pcts, strict=True)
    return {"split": [{"subset": subset, "pct": pct} for subset, pct in shares]}


def _release(random: Random) -> tuple[dict, Release]:
    new, old, third = random.sample(VERSIONS, 3)
    pct = random.choice((5, 25, 50))
    phase, pcts = random.choice(
        (
            ("running", {old: 100 - pct, new: pct}),
            ("running", {old: 100 - pct, new: pct}),
            ("running", {old: 100 - pct, new: pct, third: 0}),
            ("running", {old: 50, third: 25, new: 25}),
            ("promoted", {new: 100, old: 0}),
            ("rolled_back", {old: 100, new: 0}),
            ("rolled_back", {old: 100, new: 0}),
            ("rolled_back", {old: 50, third: 50, new: 0}),
        )
    )
    split = [{"subset": {"version": v}, "pct": pct} for v, pct in pcts.items()]
    return {"split": [*split, {"subset": {}, "pct": 0}]}, Release(new, phase)
