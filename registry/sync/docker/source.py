"""Follows the containers of one engine.

A round subscribes to the events, lists the containers, and then inspects each container
that an event names. The round ends after ROUND_S or at an error, and the next round
begins with new connections. So a lost event or a silently dead connection has an effect
for one round at most.

Docker reports a container as "running" while it is being stopped; only the event "kill"
shows the stop. Podman has no such event, so its list of containers is polled every
POLL_S. All times that are compared come from the engine's clock.
"""

import asyncio
import socket
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial

import aiohttp

from registry.client.presence.hosts import Network, own_addresses
from registry.state.catalog.causes.cause_texts import CONTAINER_ENDS, CONTAINER_STARTS
from registry.sync.docker.answers import NEVER, Container, Event, Info, Summary
from registry.sync.docker.engine import Address, Engine, EngineFailed
from registry.sync.docker.labels import asks_for_sync, services_of
from registry.sync.docker.places import (
    Machine,
    MachineUnknown,
    machine_of,
    place_of,
)
from registry.sync.docker.runs import KILL, TERM, PodmanRun, Run
from registry.sync.docker.sharing import join_owner
from registry.sync.own_machine import own_address
from registry.sync.source import Source
from registry.sync.source_listing import (
    SourceListing,
    WantedInstance,
    unique_name,
)
from registry.wire.syncs import Copy

ROUND_S = 30.0
RETRY_S = 1.0
POLL_S = 1.0
MAX_INSPECTIONS_AT_ONCE = 8
# How many times to retry if inspecting a container fails. After that, the next attempt
# comes in the next round, when all containers are listed again.
MAX_RETRIES = 2
# If a container still runs this long after its stop timeout, it has survived the signal
# of a `docker kill`, and no longer counts as stopping.
SURVIVED_S = 120.0
_DEFAULT_STOP_TIMEOUT_S = 10
# How many ended runs are remembered, so that a crash can still be reported if the
# registry was unreachable at the time.
MAX_ENDED_RUNS = 1_000
_HEALTH_PROBLEMS = {
    "paused": "the container is paused",
    "starting": CONTAINER_STARTS,
    "unhealthy": "docker's health check fails",
}


class DockerSource(Source):
    """Finds the containers with our labels. ``urls`` are the registry's URLs."""

    kind = "docker"

    def __init__(
        self,
        address: Address,
        urls: Sequence[str],
        *,
        name: str = "",
        host: str = "",
        network: str = "",
        round_s: float = ROUND_S,
        retry_s: float = RETRY_S,
        poll_s: float = POLL_S,
    ) -> None:
        # Start without a name, because a sync sends no status report until it has one.
        # The name is set once the engine's identity is known, so the first report
        # contains both.
        super().__init__("")
        self._given_name, self._given_host, self._network = name, host, network
        self._address, self._urls = address, urls
        self._round_s, self._retry_s, self._poll_s = round_s, retry_s, poll_s
        self._machine = Machine(host)
        # This address only identifies the machine, and is never given to callers. So a
        # good guess is enough.
        self._machine_address = host
        self._engine_name = ""
        self._round_began_s = 0.0
        self._new_run: type[Run] = Run
        self._runs: dict[str, Run] = {}
        self._list_problems: list[str] = []
        # The addresses of the copies that the registry has, by their ids.
        self._recalled: dict[str, tuple[str, int]] = {}
        # The following dicts are keyed by container id. Ended containers are dropped
        # from them with each full listing.
        self._containers: dict[str, Container] = {}
        # For each container whose last inspection failed, the reason.
        self._unread: dict[str, str] = {}
        # Each container's labels from the engine's list or from an event. They are used
        # if an inspection returns no labels.
        self._labels: dict[str, dict[str, str]] = {}
        # For each container, the ids or names of the containers whose network it
        # shares.
        self._owners: dict[str, set[str]] = {}
        # Why a container has lost its shared network, or '' if it has not.
        self._unplugged: dict[str, str] = {}
        # The last host and port found for each service of a container. Each inner dict
        # is keyed by the prefix of the service's labels.
        self._placed: dict[str, dict[str, tuple[str, int]]] = {}
        self._outdated: set[str] = set()
        self._inspecting: set[str] = set()
        self._slots = asyncio.Semaphore(MAX_INSPECTIONS_AT_ONCE)

    async def follow(self) -> None:
        while True:
            try:
                async with Engine.at(self._address) as engine:
                    await self._round(engine)
            except* EngineFailed as errors:
                self.name = self.name or self._given_name
                self.failed(f"docker at {self._address}: {errors.exceptions[0]}")
            if self.error:
                await asyncio.sleep(self._retry_s)

    async def _round(self, engine: Engine) -> None:
        info = await engine.info()
        await self._identify(engine, info)
        self._new_run = PodmanRun if engine.is_podman else Run
        now_s = info.system_time.timestamp()
        for event in await engine.past_events(self._round_began_s, now_s):
            self._note(event)
        self._round_began_s = now_s
        async with engine.events(now_s) as stream, asyncio.TaskGroup() as group:
            running = await engine.running()
            await self._find_machine(info, running)
            ours = self._ours_in(running)
            # Inspect ended containers once more, to learn how they ended.
            killed = {one for one, run in self._runs.items() if run.is_undecided}
            ours |= (killed | self._containers.keys()) - self._unread.keys()
            for old in [i for i in self._runs if i not in ours][:-MAX_ENDED_RUNS]:
                del self._runs[old]
            for by_id in (
                self._containers,
                self._unread,
                self._labels,
                self._owners,
                self._unplugged,
                self._placed,
            ):
                for ended in by_id.keys() - ours:
                    del by_id[ended]
            self._outdated, self._inspecting = set(ours), set(ours)
            first = [group.create_task(self._inspect(engine, one)) for one in ours]
            reading = group.create_task(self._read_events(engine, stream, group))
            await asyncio.gather(*first)
            self.changed()
            polling = group.create_task(self._poll(engine, group))
            await asyncio.sleep(self._round_s)
            reading.cancel()
            polling.cancel()

    def _ours_in(self, running: Sequence[Summary]) -> set[str]:
        """Return the ids of the running containers that may need to be synced.

        These are the containers with our labels, and those for which the engine's list
        shows no labels field at all.
        """
        ours, self._list_problems = set(), []
        for one in running:
            if one.labels is not None and not asks_for_sync(one.labels):
                continue
            if not one.id:
                self._list_problems = ["the engine lists a container without its Id"]
                continue
            ours.add(one.id)
            if one.labels:
                self._labels[one.id] = one.labels
        return ours

    async def _identify(self, engine: Engine, info: Info) -> None:
        # Build the identity from both the machine's name and the engine's id. Cloned
        # machines have the same engine id, and unrelated machines may have the same
        # name.
        readable = f"docker-{info.name}"
        identity = unique_name(readable, info.name, info.id)
        if identity != self.identity and (await engine.info()).id != info.id:
            # Some engines return a new id each time. Leave such an id out.
            identity = unique_name(readable, info.name)
        self.identity, self._engine_name = identity, info.name
        self.name = self.name or self._given_name or identity

    async def _find_machine(self, info: Info, running: Sequence[Summary]) -> None:
        """Find the machine's address.

        A known address is kept while the machine still has it, even if a name lookup
        fails.
        """
        host = self._machine.host
        if not self._given_host and not (host and Network().has(host)):
            own = await own_addresses(self._urls)
            self._machine = machine_of(info, running, own, Network().has)
        self._machine_address = self._machine.host
        if not self._machine.host and info.name == socket.gethostname():
            self._machine_address = await own_address(self._urls)

    async def _read_events(
        self, engine: Engine, stream: aiohttp.StreamReader, group: asyncio.TaskGroup
    ) -> None:
        while True:
            event = await engine.next_event(stream)
            container_id, attributes = event.actor.id, event.actor.attributes
            if event.type == "network":
                # In a network event, Docker names the container in an attribute. Podman
                # puts the container's id into ``actor.id`` instead.
                container_id = attributes.get("container", container_id)
                if container_id in self._containers or container_id in self._inspecting:
                    self._refresh(engine, group, container_id)
            elif self._note(event):
                self._drop_if_ended(event)
                self._refresh(engine, group, container_id)
            names = {container_id, attributes.get("name")}
            for sharing, owners in self._owners.items():
                if not owners.isdisjoint(names):
                    self._refresh(engine, group, sharing)

    def _note(self, event: Event) -> bool:
        """Record an event. Return False if it is not about one of our containers."""
        container_id, attributes = event.actor.id, event.actor.attributes
        if container_id and asks_for_sync(attributes):
            self._labels.setdefault(container_id, attributes)
        elif container_id not in self._runs:
            return False
        run = self._runs.pop(container_id, None) or self._new_run()
        self._runs[container_id] = run.after(event)
        return True

    def _drop_if_ended(self, event: Event) -> None:
        """Drop an ended container at once, without inspecting it.

        An inspection would wait until the engine has cleaned up the container.
        """
        container_id = event.actor.id
        known, run = self._containers.get(container_id), self._runs[container_id]
        has_restarted = known is not None and _started_s(known) > _time_s(event)
        # Besides "die", the event "restart" can show an end. If Podman sends it after
        # the container's process has exited, that process has crashed, and the restart
        # policy is starting it again.
        has_ended = event.action in ("die", "restart") and run.has_ended
        if has_ended and not run.is_undecided and not has_restarted:
            self._containers.pop(container_id, None)
            self._unread.pop(container_id, None)

    def _refresh(
        self, engine: Engine, group: asyncio.TaskGroup, container_id: str
    ) -> None:
        self._notify()
        self._outdated.add(container_id)
        if container_id not in self._inspecting:
            self._inspecting.add(container_id)
            group.create_task(self._inspect(engine, container_id))

    async def _poll(self, engine: Engine, group: asyncio.TaskGroup) -> None:
        """Poll Podman to notice when it begins to stop one of our containers.

        Podman sends no event at that moment, but it leaves the container out of its
        list of running containers.
        """
        while engine.is_podman:
            await asyncio.sleep(self._poll_s)
            # Ignore errors here: the event stream and the next full listing show
            # whether the engine has failed.
            with suppress(EngineFailed):
                runs = {one: self._runs[one] for one in self._containers}
                for one in runs.keys() - await engine.ids_at_podman() if runs else ():
                    found = await engine.inspect(one)
                    # Handle only a stop here. If the container has ended in another
                    # way, its events show whether it crashed.
                    if found and found.state.status == "stopping":
                        runs[one].inspected(found)
                        self._refresh(engine, group, one)

    async def _inspect(self, engine: Engine, container_id: str) -> None:
        """Inspect one container.

        Each container has its own task, so that a hanging inspection does not delay the
        other containers.
        """
        retries = MAX_RETRIES
        while container_id in self._outdated:
            try:
                async with self._slots:
                    self._outdated.discard(container_id)
                    found, unplugged = await engine.inspect(container_id), ""
                    if found and found.is_alive:
                        inspect = partial(self._inspect_owner, engine, container_id)
                        unplugged = await join_owner(found, inspect, self._engine_name)
            except EngineFailed as error:
                self._unread[container_id] = str(error)
                # Do not retry before the first listing is done, as the retries would
                # delay it.
                if retries and not self.error:
                    retries -= 1
                    self._outdated.add(container_id)
                    await asyncio.sleep(self._retry_s)
                continue
            if container_id in self._outdated:
                # An event arrived during the inspection, so the response may be
                # outdated.
                continue
            self._unread.pop(container_id, None)
            if found and not found.config.labels:
                found.config.labels = self._labels.get(container_id, {})
            if found and not asks_for_sync(found.config.labels):
                found = None
            else:
                self._runs.setdefault(container_id, self._new_run()).inspected(found)
            former = self._containers.pop(container_id, None)
            if found and found.is_alive:
                _keep_health(found, former, engine.is_podman)
                self._containers[container_id] = found
                self._unplugged[container_id] = unplugged
        self._inspecting.discard(container_id)
        self._notify()

    async def _inspect_owner(
        self, engine: Engine, container_id: str, owner: str
    ) -> Container | None:
        # ``owner`` is the container whose network this container shares. Record it
        # before inspecting it, so that we notice any event about it that arrives during
        # the inspection.
        self._owners.setdefault(container_id, set()).add(owner)
        return await engine.inspect(owner)

    def recall(self, copies: Iterable[Copy]) -> None:
        self._recalled = {one.service_id: (one.host, one.port) for one in copies}

    def _notify(self) -> None:
        if not self.error:
            self.changed()

    def listing(self) -> SourceListing:
        wanted: list[WantedInstance] = []
        warnings: list[str] = []
        problems = [
            f"container {one[:12]} cannot be inspected; its copies stay: {cause}"
            for one, cause in self._unread.items()
        ] + self._list_problems
        kept = self._unread.keys() - self._containers.keys()
        for container in sorted(self._containers.values(), key=lambda one: one.name):
            name = container.name.lstrip("/")
            unplugged = self._unplugged[container.id]
            health_problem = unplugged or _health_problem(container)
            if self._is_stopping(container):
                if not self._runs[container.id].is_undecided:
                    continue
                health_problem = CONTAINER_ENDS
            origin = f"container {name} {_mark(container.id)} on {self._engine_name}"
            try:
                services = services_of(container.config.labels)
            except ValueError as error:
                problems.append(f"{origin}: {error}")
                continue
            placed = self._placed.setdefault(container.id, {})
            for one in services:
                if not one.name:
                    warnings.append(f"{origin}: {one.prefix}name is empty; not listed")
                    continue
                key = (name, one.prefix, one.name)
                try:
                    host, port = place_of(one, container, self._machine, self._network)
                except ValueError as error:
                    last = placed.get(one.prefix) or self._recalled.get(
                        WantedInstance.of(self.name, key, origin, {}).service_id
                    )
                    if not (unplugged and last):
                        cause = unplugged or error
                        problems.append(f"{origin}, service {one.name}: {cause}")
                        # We cannot find the service's address. If this process has
                        # never found an address for this container, the cause may be a
                        # wrong option of the sync. So keep any copy that is already
                        # registered.
                        is_unknown = not placed or _is_unknown(container, error)
                        if is_unknown and not health_problem:
                            kept.add(container.id)
                        continue
                    # Keep the copy, but mark it as unhealthy. Removing it would hide
                    # the outage.
                    host, port = last
                placed[one.prefix] = host, port
                body = {"name": one.name, "host": host, "port": port, **one.fields}
                copy = WantedInstance.of(self.name, key, origin, body, health_problem)
                wanted.append(copy.on(self._machine_address, self._engine_name))
        if wanted and not self._machine_address:
            warnings.append(
                "the address of the engine's machine is unknown, so a maintenance finds"
                f" its containers only by the name {self._engine_name}: set --host"
            )
        marks = set(map(_mark, kept))
        crashes = {_mark(one): run.crash for one, run in self._runs.items()}
        return SourceListing(
            wanted,
            problems,
            lambda origin: bool(marks & {*origin.split()}),
            warnings,
            crash_of=lambda origin: "".join(crashes.get(w, "") for w in origin.split()),
        )

    def _is_stopping(self, container: Container) -> bool:
        config, since_s = container.config, _started_s(container)
        timeout_s = config.stop_timeout or _DEFAULT_STOP_TIMEOUT_S
        if timeout_s > 0:  # With -1, docker waits forever.
            since_s = max(since_s, self._round_began_s - timeout_s - SURVIVED_S)
        run = self._runs[container.id]
        if run.has_ended and run.is_undecided:
            return True
        stopping = (run.stop_signal, TERM, KILL)
        return any(run.signals.get(number, 0.0) > since_s for number in stopping)


def _mark(container_id: str) -> str:
    """Return a container's short id, for the ``origin`` field of its copies.

    That field says which container a copy was made from. It includes the id because
    container names can be reused. A new container with an old name thus has a different
    origin, and does not keep the old container's copy.
    """
    return f"({container_id[:12]})"


def _is_unknown(container: Container, error: ValueError) -> bool:
    """True if we lack the information to work out a container's address.

    Either the engine has not reported the container's ports or networks, or the
    machine's address is unknown. The container may then still be reachable at the
    address that we found earlier.
    """
    settings = container.network_settings
    is_unreported = settings.ports is None or settings.networks is None
    return is_unreported or isinstance(error, MachineUnknown)


def _keep_health(found: Container, former: Container | None, is_podman: bool) -> None:
    """Keep a running container from falling back to the health "starting".

    When docker restarts with live-restore, it reports each container as "starting"
    until the next health check. Docker's log of health checks may survive the restart,
    and then shows the last result. Podman's log is not used, as it also has the results
    of --health-startup-cmd.
    """
    health, started = found.state.health, found.state.started_at
    if health.status != "starting" or started == NEVER:
        return
    if former and former.state.started_at == started:
        health.status = former.state.health.status or health.status
    elif health.log and not is_podman:
        last = health.log[-1]
        if last.start > started and last.exit_code == 0:
            health.status = "healthy"


def _health_problem(container: Container) -> str:
    state = container.state
    health = state.health.status
    return _HEALTH_PROBLEMS.get(state.status) or _HEALTH_PROBLEMS.get(health, "")


def _started_s(container: Container) -> float:
    return container.state.started_at.timestamp()


def _time_s(event: Event) -> float:
    return event.time_ns / 1e9
