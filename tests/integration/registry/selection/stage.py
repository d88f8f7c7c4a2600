"""Builds a random world in two linked registries in this process, and changes it."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from unittest.mock import patch

import msgspec
from click.testing import CliRunner
from structlog.testing import capture_logs

from registry.client import AsyncRegistry
from registry.commands.root import root
from registry.model import BreakerState, Status
from registry.protocols.xds.frontend import XdsFrontend
from registry.state.catalog.commands import SetBreaker, SetPolicy
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from tests.integration.registry.sync.datacenter.sites import Sites
from tests.support.api.harness import running
from tests.support.api.outages import Bed
from tests.support.random_worlds import GONE, NAMES, Instance, Service, World
from tests.support.until import until

# Nothing connects to the instances.
HOST, FIRST_PORT = "10.0.0.1", 9000


class Stage:
    """The east has a client of the library, which lives through all changes."""

    def __init__(self, east, west, sites, client, seed):
        self.seed = seed
        self.east, self._west, self._client = east, west, client
        self.world = World(dict.fromkeys(NAMES, Service()))
        self.history = []
        self.callers = Bed(east, {})
        self.views = {}
        self._fails_over = []
        self._link = sites.link(east, "west", west, failover=self._fails_over)

    async def become(self, world: World) -> None:
        """Write only what differs, so that no other write refreshes a stale cache."""
        for name in NAMES:
            api = self._west if "@" in name else self.east
            writer = _Writer(api, name.removesuffix("@west"))
            await writer.change(self.world.services[name], world.services[name])
        self._fails_over[:] = world.fails_over
        await self._link.round()
        self.world = world
        self.history.append(world)
        await self._update_views()

    def policy(self) -> dict:
        """Return the stored policy of `shop`, without its defaults."""
        stored = self.east.context.catalog.policies.in_force("shop")
        return msgspec.json.decode(msgspec.json.encode(stored))

    async def command(self, *arguments, stdin=""):
        env, invoke = {"SERVICE_REGISTRY_URL": self.east.url}, CliRunner().invoke
        return await asyncio.to_thread(invoke, root, arguments, stdin, env)

    async def _update_views(self) -> None:
        """One stream has all events in order, so the marker's event comes last."""
        for name in ("shop", "shop@west", "marker"):
            self.views[name] = await self._client.calls.view(name)
        marker = self.views["marker"]
        count = len(marker.instances) + 1
        await self.east.cases.register("marker", count)
        await until(lambda: len(marker.instances) == count)
        await until(lambda: not self.views["shop"].holds_policy)


class _Writer:
    """Changes one service in its own datacenter."""

    def __init__(self, api, name):
        self._api, self._name = api, name

    async def change(self, old: Service, new: Service) -> None:
        if (old.policy, old.release) != (new.policy, new.release):
            await self._set_policy(new)
        if old.expected != new.expected:
            method = "DELETE" if new.expected is None else "PUT"
            path = f"/services/{self._name}/expectation"
            await self._send(method, path, {"instances": new.expected})
        former, leader = _leader(old), _leader(new)
        if former and former != leader:
            await self._lock("DELETE", former)
        before, after = _as_followers(old), _as_followers(new)
        for one in before:
            if one not in after:
                await self._heal(one)
            if all(one.id != other.id for other in after):
                await self._send("DELETE", f"/deregister/{one.id}")
        changed = [one for one in after if one not in before]
        for one in changed:
            await self._start(one)
        if new.holds_elections and not old.instances and changed:
            await self._lock("PUT", changed[0].id)
            await self._lock("DELETE", changed[0].id)
        for one in changed:
            await self._harm(one)
        if leader and former != leader:
            await self._lock("PUT", leader)

    async def _set_policy(self, service: Service) -> None:
        now_ms, release = self._api.cases.clock.wall_ms(), service.release
        if release:
            phase = ReleasePhase(release.phase)
            release = Release(release.version, phase, now_ms, now_ms)
        policy = msgspec.convert(service.policy, Policy)
        await self._propose(
            SetPolicy(name=self._name, policy=policy, release=release, at_ms=now_ms)
        )

    async def _start(self, one: Instance) -> None:
        await self._api.cases.register(
            self._name,
            FIRST_PORT + one.address,
            host=HOST,
            service_id=one.id,
            version=one.version,
            zone=one.zone,
            tags=one.tags,
            weight=one.weight,
        )

    async def _harm(self, one: Instance) -> None:
        if one.condition in ("drained", "stopped_in_drain"):
            await self._send("POST", f"/instances/{one.id}/drain", {"reason": "test"})
        if one.condition in GONE:
            how = "?crashed=killed" * (one.condition == "crashed")
            await self._send("DELETE", f"/deregister/{one.id}{how}")
        elif one.condition == "unhealthy":
            await self._api.cases.report(one.id, Status.UNHEALTHY)
        elif one.condition in ("open", "forced_open"):
            await self._set_breaker(one, BreakerState(one.condition))

    async def _heal(self, one: Instance) -> None:
        if one.condition in GONE:
            await self._start(one)
        if one.condition in ("drained", "stopped_in_drain"):
            await self._send("POST", f"/instances/{one.id}/undrain")
        elif one.condition == "unhealthy":
            await self._api.cases.report(one.id, Status.HEALTHY)
        elif one.condition in ("open", "forced_open"):
            await self._set_breaker(one, BreakerState.CLOSED)

    async def _set_breaker(self, one: Instance, state: BreakerState) -> None:
        shown = self._api.context.catalog.instance(one.id)
        command = SetBreaker(
            key=(self._name, HOST, FIRST_PORT + one.address),
            generation=shown.registration.generation,
            epoch=shown.breaker.epoch if shown.breaker else 0,
            state=state,
            cause="test",
            at_ms=self._api.cases.clock.wall_ms(),
        )
        await self._propose(command)

    async def _lock(self, method: str, service_id: str) -> None:
        body = {"service_id": service_id} if method == "PUT" else None
        await self._send(method, f"/locks/leader:{self._name}/{service_id}", body)

    async def _propose(self, command) -> None:
        applied = await self._api.cases.propose(command)
        assert not applied.outcome.code, (command, applied)

    async def _send(self, method, path, body=None) -> None:
        answer = await self._api.request(method, path, body=body)
        assert answer.status == 200, (path, answer.body)


def _leader(service: Service) -> str:
    return next((one.id for one in service.instances if one.leads), "")


def _as_followers(service: Service) -> list[Instance]:
    return [replace(one, leads=False) for one in service.instances]


@asynccontextmanager
async def staged(seed: int):
    """Yield an empty stage, which never waits for a hand-over or for former routes."""
    with (
        patch("registry.client.watching.view.HAND_OVER_S", 0.0),
        patch("registry.protocols.xds.former_policies.RECENT_S", 0.0),
        capture_logs(),  # Commands run in this process, and print where logs would go.
    ):
        async with AsyncExitStack() as stack:
            east = await stack.enter_async_context(running(protocols=[XdsFrontend]))
            west = await stack.enter_async_context(running())
            west.consensus.refound("w")
            stack.callback(asyncio.create_task(east.frontends[0].run()).cancel)
            client = await stack.enter_async_context(AsyncRegistry(east.url))
            yield Stage(east, west, Sites(stack), client, seed)
