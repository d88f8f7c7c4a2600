"""The rules of a stream, without a transport."""

from collections import deque
from dataclasses import dataclass
from itertools import permutations
from random import Random

import pytest

from registry.protocols.xds.grpc.conversation import Conversation
from registry.protocols.xds.grpc.subscription import Response
from registry.protocols.xds.resources import ResourceType

CLUSTER, ENDPOINTS, ROUTE = (
    ResourceType.CLUSTER,
    ResourceType.ENDPOINTS,
    ResourceType.ROUTE,
)
variants = pytest.mark.parametrize("is_delta", [False, True], ids=["state", "delta"])


@dataclass(frozen=True)
class Item:
    version: str

    @property
    def clusters(self) -> frozenset[str]:
        """A route's version may be the name of its subset."""
        return frozenset([self.version] if "/" in self.version else [])


class Server:
    """Drives a conversation as a stream does."""

    def __init__(self, *, is_delta: bool) -> None:
        self.is_delta = is_delta
        self.world: dict[ResourceType, dict[str, Item]] = {
            kind: {} for kind in ResourceType
        }
        self.conversation: Conversation[Item] = Conversation(is_delta=is_delta)

    def put(self, kind: ResourceType, **versions: str | None) -> None:
        for name, version in versions.items():
            self.world[kind].pop(name, None)
            if version is not None:
                self.world[kind][name] = Item(version)
        if kind in self.conversation.subscriptions:
            subscription = self.conversation.of(kind)
            subscription.touch(set(versions))
            subscription.needs_listing = subscription.is_wildcard

    def subscribe(self, kind: ResourceType, *names: str, **versions: str) -> None:
        """The state of the world takes all names, delta the new ones."""
        if self.is_delta:
            self.conversation.of(kind).change_names(names, (), versions)
        else:
            self.conversation.of(kind).replace_names(names)

    def responses(self) -> list[tuple[ResourceType, Response[Item]]]:
        found = []
        while True:
            for kind, subscription in self.conversation.to_look_up():
                if subscription.needs_listing:
                    subscription.needs_listing = False
                    subscription.set_listed(set(self.world[kind]))
                for name in sorted(subscription.take_stale()):
                    item = self.world[kind].get(name)
                    if kind is CLUSTER and "/" in name:  # Every subset is answered.
                        item = Item("1")
                    subscription.learn(name, item if subscription.wants(name) else None)
            if (response := self.conversation.respond()) is None:
                return found
            found.append(response)

    def told(self, *, rejects: bool = False) -> list[tuple[ResourceType, list[str]]]:
        """Answer all responses; return their names, with ``-`` for removed ones."""
        found = []
        while responses := self.responses():
            for kind, response in responses:
                assert self.conversation.of(kind).answer(
                    response.nonce, is_rejection=rejects
                )
                gone = [f"-{name}" for name in response.removed if self.is_delta]
                found.append((kind, sorted([*response.resources, *gone])))
        return found


@variants
def test_wildcard_is_answered_also_if_nothing_exists(is_delta: bool) -> None:
    server = Server(is_delta=is_delta)
    server.subscribe(CLUSTER)
    assert server.told() == [(CLUSTER, [])]


def test_no_names_mean_all_only_until_a_name_was_given() -> None:
    server = Server(is_delta=False)
    server.put(CLUSTER, a="1", b="1")
    server.subscribe(CLUSTER, "a")
    assert server.told() == [(CLUSTER, ["a"])]
    server.subscribe(CLUSTER)
    assert server.told() == []
    server.subscribe(CLUSTER, "*")
    assert server.told() == [(CLUSTER, ["a", "b"])]


@variants
def test_slow_client_gets_only_the_last_state(is_delta: bool) -> None:
    server = Server(is_delta=is_delta)
    server.put(ENDPOINTS, a="1")
    server.subscribe(ENDPOINTS, "a")
    ((_, first),) = server.responses()
    subscription = server.conversation.of(ENDPOINTS)
    for version in "234":
        server.put(ENDPOINTS, a=version)
        assert not subscription.answer("old", is_rejection=False)
        assert server.responses() == []
    subscription.answer(first.nonce, is_rejection=False)
    ((_, second),) = server.responses()
    assert second.resources == {"a": Item("4")}


@variants
def test_rejected_response_is_repeated_only_with_a_change_of_it(is_delta: bool) -> None:
    server = Server(is_delta=is_delta)
    server.put(ENDPOINTS, bad="1", good="1")
    server.subscribe(ENDPOINTS, "bad", "good", "other")
    assert len(server.told(rejects=True)) == 1
    server.put(ENDPOINTS, bad="1")
    assert server.told() == []
    server.put(ENDPOINTS, bad="2")
    ((_, names),) = server.told()
    assert {"bad", "good"} <= set(names)


def test_delta_sends_what_differs_from_the_initial_versions() -> None:
    server = Server(is_delta=True)
    server.put(CLUSTER, same="1", changed="2", new="1")
    server.subscribe(CLUSTER, same="1", changed="1", gone="1")
    assert server.told() == [(CLUSTER, ["-gone", "changed", "new"])]


def routed_to_a_subset(*, is_delta: bool) -> Server:
    server = Server(is_delta=is_delta)
    server.put(ROUTE, shop="shop/0")
    server.subscribe(ROUTE, "shop")
    server.subscribe(CLUSTER)
    server.told()
    return server


@variants
def test_each_step_of_a_change_of_routes_waits_for_an_answer(is_delta: bool) -> None:
    server = routed_to_a_subset(is_delta=is_delta)
    server.put(ROUTE, shop="shop/1")
    steps = []
    while responses := server.responses():
        ((kind, response),) = responses
        steps.append((kind, response.changed, response.removed))
        server.conversation.of(kind).answer(response.nonce, is_rejection=False)
    assert steps == [
        (CLUSTER, ["shop/1"], []),
        (ROUTE, ["shop"], []),
        (CLUSTER, [], ["shop/0"]),
    ]


def test_further_changes_do_not_starve_routes() -> None:
    server = routed_to_a_subset(is_delta=True)
    server.put(ROUTE, shop="shop/1")
    ((_, clusters),) = server.responses()
    server.put(ROUTE, shop="shop/2")
    server.put(CLUSTER, cafe="1")
    server.conversation.of(CLUSTER).answer(clusters.nonce, is_rejection=False)
    assert dict(server.responses())[ROUTE].resources == {"shop": Item("shop/1")}


def test_client_that_rejects_routes_keeps_the_former_clusters() -> None:
    server = routed_to_a_subset(is_delta=True)
    server.put(ROUTE, shop="bad")
    assert server.told(rejects=True) == [(ROUTE, ["shop"])]
    server.put(ROUTE, shop="good")
    assert server.told() == [(ROUTE, ["shop"]), (CLUSTER, ["-shop/0"])]


@variants
def test_client_that_returns_may_ask_in_any_order(is_delta: bool) -> None:
    for kinds in permutations((CLUSTER, ENDPOINTS, ROUTE)):
        server, told = Server(is_delta=is_delta), []
        server.put(CLUSTER, **{"shop/1": "1"})
        server.put(ROUTE, shop="shop/1")
        for kind in kinds:
            had = {"shop" if kind is ROUTE else "shop/0": "1"}
            names = () if kind is CLUSTER else had
            server.subscribe(kind, *names, **had)
            server.conversation.resume(kind, had if is_delta else names)
            told += [each for each in server.told() if each[0] is not ENDPOINTS]
        assert told == [
            (CLUSTER, ["shop/1"] if is_delta else ["shop/0", "shop/1"]),
            (ROUTE, ["shop"]),
            (CLUSTER, ["-shop/0"] if is_delta else ["shop/1"]),
        ], kinds


@variants
def test_changed_cluster_gets_its_endpoints_before_its_ack(is_delta: bool) -> None:
    server = Server(is_delta=is_delta)
    for kind in (CLUSTER, ENDPOINTS):
        server.put(kind, a="1", b="1")
        server.subscribe(kind, "a", "b")
    server.told()
    server.put(CLUSTER, a="2")
    (first, _), (second, endpoints) = server.responses()
    assert (first, second, list(endpoints.resources)) == (CLUSTER, ENDPOINTS, ["a"])


class ModelClient:
    """Follows the protocol; its messages and the server's are under way for a while."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.wanted: dict[ResourceType, set[str]] = {}
        self.has: dict[ResourceType, dict[str, Item]] = {
            kind: {} for kind in ResourceType
        }
        self.nonces = dict.fromkeys(ResourceType, "")
        self.requests: deque[tuple[ResourceType, str, set[str], set[str], set[str]]] = (
            deque()
        )
        self.responses: deque[tuple[ResourceType, Response[Item]]] = deque()

    def wants(self, kind: ResourceType, name: str) -> bool:
        return not self.wanted[kind].isdisjoint((name, "*"))

    def toggle(self, kind: ResourceType, name: str) -> None:
        before = self.wanted.get(kind, set())
        now = self.wanted[kind] = before ^ {name}
        self.has[kind] = {
            n: i for n, i in self.has[kind].items() if self.wants(kind, n)
        }
        nonce = "" if self.server.is_delta else self.nonces[kind]
        self.requests.append((kind, nonce, now, now - before, before - now))

    def deliver_request(self) -> None:
        kind, nonce, names, added, dropped = self.requests.popleft()
        subscription = self.server.conversation.of(kind)
        subscription.answer(nonce, is_rejection=False)
        if self.server.is_delta:
            subscription.change_names(added, dropped, {})
        else:
            subscription.replace_names(names)

    def deliver_response(self) -> None:
        kind, response = self.responses.popleft()
        if self.server.is_delta:
            for name in response.removed:
                self.has[kind].pop(name, None)
        elif kind in (CLUSTER, ResourceType.LISTENER):
            self.has[kind] = {}
        for name, item in response.resources.items():
            if self.wants(kind, name):
                self.has[kind][name] = item
        self.nonces[kind] = response.nonce
        self.requests.append((kind, response.nonce, self.wanted[kind], set(), set()))

    def step(self, random: Random) -> None:
        if self.requests and random.random() < 0.6:
            self.deliver_request()
        if self.responses and random.random() < 0.6:
            self.deliver_response()
        self.responses += self.server.responses()
        kinds = [kind for kind, _ in self.responses]
        assert len(kinds) == len(set(kinds))


@variants
def test_client_ends_with_the_present_state_whatever_crosses(is_delta: bool) -> None:
    for seed in range(100, 160):
        random, server = Random(seed), Server(is_delta=is_delta)
        client = ModelClient(server)
        for _ in range(80):
            kind, name = random.choice(list(ResourceType)), random.choice("abc")
            if random.random() < 0.5:
                server.put(kind, **{name: random.choice(["1", "2", "a/0", None])})
            else:
                is_wild = (
                    kind in (CLUSTER, ResourceType.LISTENER) and random.random() < 0.3
                )
                client.toggle(kind, "*" if is_wild else name)
            client.step(random)
        for _ in range(500):
            if client.requests or client.responses:
                client.step(random)

        assert not client.requests, seed
        assert not client.responses, seed
        for kind in client.wanted:
            world, has = server.world[kind], client.has[kind]
            if not is_delta and kind in (ENDPOINTS, ROUTE):  # Nothing removes these.
                has = {name: item for name, item in has.items() if name in world}
            has = {name: item for name, item in has.items() if "/" not in name}
            expected = {n: item for n, item in world.items() if client.wants(kind, n)}
            assert has == expected, (seed, kind)
