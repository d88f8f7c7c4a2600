"""A replica with tokens, and a client that may only discover."""

from collections import Counter
from contextlib import asynccontextmanager

from registry.client import AsyncRegistry
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.model import BreakerState
from registry.state.catalog.commands import SetBreaker
from registry.state.catalog.policies.policy import for_callers
from tests.support.api.harness import running
from tests.support.api.tokens import ENTRIES, TOKENS, by
from tests.support.until import until

HOST = "10.0.0.1"


def canary(pct):
    shares = {"v1": 100 - pct, "v2": pct}
    return {"split": [{"subset": {"version": v}, "pct": p} for v, p in shares.items()]}


def tokens(*discovered):
    guest = token_file.entry("guest", {Permission.DISCOVER: discovered}, admin=False)
    return token_file.read(
        ENTRIES["ops"] % TOKENS["ops"][1] + guest % TOKENS["guest"][1]
    )


class Bed:
    def __init__(self, api, client):
        self.api, self.client = api, client
        self.catalog = api.context.catalog

    async def send(self, method, path, body=None):
        answer = await self.api.request(method, path, body=body, headers=by("ops"))
        assert answer.status == 200, answer.body
        return answer.json

    async def start(self, port, name="shop", **more):
        body = {"name": name, "host": HOST, "port": port, "exclusive": False} | more
        return (await self.send("POST", "/register", body))["service_id"]

    async def put(self, name="shop", **policy):
        """Set a policy, and wait until it has arrived if the service is followed."""
        view = self.client.calls.known(name)
        await self.send("PUT", f"/services/{name}/policy", policy)
        wanted = for_callers(self.catalog.policies.in_force(name))
        await until(lambda: view is None or view.policy == wanted)

    async def cut_off(self, name, port, state=BreakerState.OPEN):
        key = name, HOST, port
        shown = self.catalog.shown(key)
        command = SetBreaker(
            key=key, generation=shown.registration.generation, epoch=shown.epoch,
            state=state, cause="errors", open_ms=600_000, at_ms=1,
            permits=((self.api.context.node_id, 1),), limit_ms=600_000,
        )  # fmt: skip
        context = self.api.context
        await context.proposals.propose(command, deadline_s=context.deadline_s())

    async def ports(self, count=1, name="shop", **choice):
        found = Counter()
        for _ in range(count):
            async with self.client.call(name, **choice) as instance:
                found[instance.port] += 1
        return found


@asynccontextmanager
async def bed(*discovered, config=None):
    async with (
        running(gate=Gate(tokens(*discovered or "*")), config=config) as api,
        AsyncRegistry(api.url, token=TOKENS["guest"][0]) as client,
    ):
        yield Bed(api, client)


@asynccontextmanager
async def three_shops():
    async with bed() as made:
        for port, version, zone in ((1, "v1", "a"), (2, "v1", "b"), (3, "v2", "b")):
            await made.start(port, version=version, zone=zone, service_id=f"s{port}")
        yield made
