"""The life cycle of one replica: ``serve``, ``run`` and ``RegistryNode``.

Start: the HTTP port opens first, so that liveness and readiness probes are answered
while the disk is read. Then the replica recovers its state and joins the cluster.

Stop: the replica reports that it is not ready, and transfers its leadership while it
still answers requests. Each response announces that its connection closes, so that
clients move to other replicas. Once they have moved, or after some seconds, the replica
stops accepting connections, finishes the requests in progress, and closes the log. A
second signal ends the wait for clients.
"""

import asyncio
import os
import platform
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import NoReturn
from uuid import uuid4

import structlog

from cluster.errors import DiskCorrupt, StartRefused
from registry.config.rules import with_http_port
from registry.config.settings import ADMIN_SOCKET, Config
from registry.config.table import in_force
from registry.diagnosis.refusals import Refusals
from registry.diagnosis.service_states.charts.last_hour import LastHour
from registry.diagnosis.vitals import Vitals
from registry.diagnosis.why.explainer import Why
from registry.discovery.machines.left_machines import LeftMachines
from registry.discovery.reads import Discovery
from registry.discovery.registration.drains import Drains
from registry.discovery.registration.registrar import (
    CheckRules,
    Registrar,
    RegistrationDefaults,
    service_ids,
)
from registry.discovery.watch import Watch
from registry.health.guarded_prober import GuardedProber
from registry.health.probes import KINDS
from registry.health.probes.prober import available
from registry.health.workers.count import WorkerCount
from registry.health.workers.pool import WorkerPool
from registry.http.access.last_use import UseReporter
from registry.http.connections.open_files import connections_allowed, read_limit
from registry.http.server import ApiServer
from registry.limits.budgets.pacer import Pacer
from registry.limits.quotas.quotas import Quotas
from registry.model import Status
from registry.node import (
    allocator,
    cgroups,
    check_worker,
    garbage,
    health_checks,
    log_shipping,
    systemd,
)
from registry.node.certificate_expiry import RAFT
from registry.node.check_memory import CheckMemory
from registry.node.connection_memory import PLAIN_BYTES, TLS_BYTES, ConnectionMemory
from registry.node.event_loop import LoopClock, new_event_loop
from registry.node.issuer_fetch import fetch
from registry.node.issuer_keys import IssuerKeys
from registry.node.leader_duties import Duties
from registry.node.memory_keeper import MemoryKeeper
from registry.node.quota_guard import QuotaGuard
from registry.node.reload import Reload
from registry.node.replica import EXIT_FATAL, FLUSH_S, Replication, end_process
from registry.node.routing import Routing
from registry.node.signals import Signals
from registry.node.throttling import Throttling
from registry.node.tls_and_tokens import CHECK_CA_INVALID, Protection
from registry.ports import ClusterView
from registry.protocols import PROTOCOLS, known_ids
from registry.protocols.frontend import CannotListen, Context, MemoryPool
from registry.protocols.host_addresses import HostAddresses
from registry.protocols.native.endpoints.status import all_degraded
from registry.replication.consensus import ReplicaConsensus
from registry.replication.context import ReplicaContext
from registry.replication.proposals import Proposals
from registry.replication.readiness import reasons
from registry.replication.supervise import supervise
from registry.routing.callers.reporter import CallerReporter
from registry.routing.canaries.versions import Versions
from registry.state.catalog.commands import SCHEMA
from registry.support.kubernetes.pod import Pod
from registry.support.private_apis.required_names import check_aiohttp
from registry.telemetry import logs
from registry.telemetry.activity import Activity
from registry.telemetry.catalog_events import CatalogEventLogger
from registry.telemetry.metrics import Metrics
from registry.telemetry.sinks.shipper import Shipper
from registry.version import VERSION

EXIT_OK = 0
EXIT_START_REFUSED = 1
# Not a real exit code: the calling code replaces the process with a new one.
START_OVER = -1
STOP_REQUESTS_WITHIN_S = 5.0
SHIP_LAST_LINES_WITHIN_S = 3.0
# Some instances are reachable from only a part of the replicas. The replica's status
# (``Vitals``) lists at most this many of those instances.
MAX_PARTLY_REACHABLE = 10

log = structlog.get_logger()


def serve(config: Config, signals: Signals, load: Callable[[], Config]) -> int:
    """Run one replica in this process until a signal stops it. Return the exit code.

    ``load`` is called to read the settings again after a SIGHUP. It may raise
    ConfigMistakes.

    The calling code must end the process when this function returns. The event loop is
    left open, because closing it would wait for its threads, and a thread may be stuck
    reading a file on a volume that hangs.
    """
    loop = new_event_loop()
    asyncio.set_event_loop(loop)
    return loop.run_until_complete(run(config, signals, load))


async def run(config: Config, signals: Signals, load: Callable[[], Config]) -> int:
    """Start one replica, run it until a signal to stop, and return the exit code.

    The replica also stops after it was removed from the cluster. It then returns the
    exit code of a failure, so that a supervisor restarts it, and it can rejoin if an
    operator has added it to the cluster again. A read replica whose cluster was
    restored returns START_OVER.
    """
    signals.listen()
    shipper = log_shipping.begin(config)
    try:
        starting = asyncio.create_task(_start(config, shipper))
        if await _comes_first(signals.stop, starting) and not starting.done():
            _end_start(shipper)
        node = starting.result()
        if node is None:
            return EXIT_START_REFUSED
        reloading = asyncio.create_task(node.reload(load).run(signals.reload))
        removal = node.replication.removal
        is_removed = not await _comes_first(signals.stop, removal)
        if is_removed and config.cluster.read_replica:
            log.warning("Starting over", reason=removal.result())
            signals.hurry.set()
        elif is_removed:
            log.critical("Replica must end", reason=removal.result())
        log.info("Stopping")
        reloading.cancel()
        await node.stop(hurry=signals.hurry)
        log.info("Stopped")
        if is_removed and config.cluster.read_replica:
            return EXIT_OK if signals.stop.is_set() else START_OVER
        return EXIT_FATAL if is_removed else EXIT_OK
    finally:
        if shipper is not None:
            shipper.stop(SHIP_LAST_LINES_WITHIN_S)


async def _comes_first[T](event: asyncio.Event, other: asyncio.Future[T]) -> bool:
    """Wait for the event or the future; return True if the event is set."""
    asked = asyncio.create_task(event.wait())
    await asyncio.wait((asked, other), return_when=asyncio.FIRST_COMPLETED)
    asked.cancel()
    return event.is_set()


def _end_start(shipper: Shipper | None) -> NoReturn:
    """Exit without finishing the startup, which can take long with a large log.

    No client uses this replica yet, and it can be killed at any moment without a loss.
    """
    log.info("Stopped before the start was over")
    if shipper is not None:
        shipper.stop(SHIP_LAST_LINES_WITHIN_S)
    logs.flush(FLUSH_S)
    os._exit(EXIT_OK)


async def _start(config: Config, shipper: Shipper | None) -> RegistryNode | None:
    """Start one replica. If that is refused, log the reason and return None."""
    began_s = time.monotonic()
    log.info("Configuration in force", settings=in_force(config))
    # Tune the garbage collector first, because loading the data from disk creates most
    # of our objects.
    garbage.tune()
    allocator.return_large_blocks_at_once()
    try:
        node = RegistryNode(config, shipper)
        await node.start()
    except DiskCorrupt as error:
        log.error(
            "Cannot start",
            reason=f"{config.cluster.data_dir} is damaged: {error}",
            hint="only while the others have a leader: empty it and start again",
        )
        return None
    except StartRefused as error:
        log.error("Cannot start", reason=str(error))
        return None
    except Exception:
        log.critical("Cannot start", exc_info=True)
        # Exit by force, since the threads of the parts that were already built would
        # keep the process alive.
        end_process("an unexpected error at the start")
    config = with_http_port(config, node.api.port)
    log.info(
        "Listening",
        http=str(config.bind_address),
        members=sorted(config.cluster.peers) or [config.cluster.node_id],
        data_dir=config.cluster.data_dir,
        memory_limit_mib=node.replication.memory_bytes >> 20,
        started_in_s=round(time.monotonic() - began_s, 3),
    )
    node.protection.warn_if_open(config.bind_address)
    return node


class RegistryNode:
    """Builds one replica from its parts: log, catalog, checks, routing and HTTP."""

    def __init__(self, config: Config, shipper: Shipper | None = None) -> None:
        """Build all parts, and lock the data directory. Raises StartRefused.

        ``shipper`` may write to the data directory as soon as the directory is locked.
        """
        self._config = config
        self._shipper = shipper
        self._background: asyncio.Task[None] | None = None

        # Check libraries and files first, while there is nothing to close on failure.
        try:
            check_aiohttp()
            check_tls = health_checks.tls_of(config.health_check)
            self._worker_setup = check_worker.setup_of(config.health_check)
            self.protection = Protection(config)
        except ValueError as error:
            raise StartRefused(str(error)) from error
        loop = asyncio.get_running_loop()
        if ca_file := config.health_check.tls_ca_file:
            renew = partial(self._renew_check_ca, loop)
            self.protection.watch([Path(ca_file)], CHECK_CA_INVALID, renew)

        # The log and the catalog.
        self.replication = Replication(config)
        self.protection.expiry.follow(RAFT, self.replication.links.certificate)
        if shipper is not None:
            shipper.start()
        replica, machine = self.replication.replica, self.replication.machine
        self._clock = clock = LoopClock(loop)
        self.consensus = ReplicaConsensus(
            replica, loop, self.replication.links.problems
        )
        self._metrics = Metrics(self.consensus.view, machine.catalog)
        shared = ReplicaContext(
            catalog=machine.catalog,
            listen=machine.listen,
            keys=machine.keys,
            locks=machine.locks,
            proposals=Proposals(self.consensus, clock, self._metrics),
            quotas=Quotas(
                machine.catalog,
                machine.keys,
                machine.locks,
                clock,
                self.replication.memory_limit_bytes,
            ),
            clock=clock,
            pacer=Pacer(),
            view=self.consensus.view,
            observer=self._metrics,
            random=Random().random,
        )
        self.protection.gate.follow(shared)
        self._issuer_keys = IssuerKeys(
            self.protection.gate,
            Path(config.cluster.data_dir),
            partial(fetch, pod=Pod.here(os.environ)),
            lambda: shared.view().caught_up,
        )
        self._freezer = garbage.Freezer(lambda: machine.records)

        # Health checks, leases, routing, and the duties of the leader.
        self._check_rules = health_checks.rules_of(config.health_check)
        self._check_settings = health_checks.settings_of(config.health_check)
        self.prober = health_checks.prober_of(
            self._config.health_check, self._check_rules, check_tls
        )
        guarded = GuardedProber(self.prober, shared.clock)
        self.workers = WorkerPool(
            guarded,
            self.prober.keep_share,
            self.prober.resolver,
            check_worker.program_of(self._worker_setup),
            WorkerCount(config.health_check.workers, cgroups.cores()),
        )
        self.duties = Duties(
            shared,
            guarded,
            self._check_settings,
            health_checks.max_probes(read_limit()[0]),
            self.workers,
        )
        self.duties.monitor.prober_lag_s = self.workers.lag_s
        self.routing = Routing(
            shared,
            incarnation=uuid4().hex[:12],
            strategy=config.load_balancing.strategy,
            has_breakers=config.load_balancing.enable_circuit_breaker,
            check_soon=self.duties.monitor.check_soon,
            steady_s=self.duties.steady_s,
        )
        self.duties.monitor.on_passed = self.routing.outliers.passed
        # If logs are shipped, a catalog event counts as logged only once it is in the
        # shipper's buffer on disk.
        make_safe = None if shipper is None else shipper.make_safe
        events = CatalogEventLogger(
            shared, machine, make_safe, logs_registrations=logs.is_written("info")
        )
        self.duties.add_to(replica.add_duty)
        replica.add_duty("health workers", self.workers.run)
        replica.add_duty("breakers", self.routing.outliers.run)
        replica.add_duty("splits", self.routing.splits.run)
        replica.add_duty("left machines", LeftMachines(shared).run)
        replica.add_duty("catalog events", events.run)

        # The external interfaces: the protocols and the metrics.
        self._context = self._make_context(shared)
        self._callers = CallerReporter(shared, self._context.lookups)
        self._token_use = UseReporter(shared, self.protection.gate, self.consensus)
        self.frontends = [make(self._context) for make in PROTOCOLS]
        routing, versions = self.routing, self._context.versions
        self._check_memory = CheckMemory(
            self.workers, self.prober.kept, self.duties.limit_memory
        )
        self._memory = MemoryKeeper(
            shared,
            self.replication.memory_bytes,
            self._context.traffic,
            (
                versions.comparisons,
                routing.counter,
                routing.picker.pools,
                versions.last_minute,
                self._context.last_hour,
            ),
            machine.free_replaced,
            checks=self._check_memory,
            guard=QuotaGuard(
                shared, self.replication.memory_limit_bytes, self._connections_bytes
            ),
        )
        machine.make_room = self._memory.make_room
        self._throttling = Throttling()
        self._add_metrics()
        self.api = self._make_api()
        self.replication.is_overloaded = lambda: shared.overload.is_present
        self.replication.access_digest = self.protection.gate.digest
        self.replication.degraded = lambda: all_degraded(
            self.consensus.view(), self._problems(), self._metrics
        )

    async def start(self) -> None:
        """Listen, recover from the disk, and join the cluster.

        Raises StartRefused, after closing everything that it has opened.
        """
        try:
            await self._listen()
            self._background = asyncio.create_task(self._run_background_tasks())
            # Wait for the public keys of the JWT issuers. Without them, the replica
            # would report ready but refuse the tokens of pods.
            await self._issuer_keys.wait_for_first()
            await self.replication.replica.start()
        except BaseException:
            await self._stop_listening()
            await self._stop_background_tasks()
            await self.replication.abandon()
            raise

    async def stop(self, hurry: asyncio.Event | None = None) -> None:
        """Hand leadership over, let clients go elsewhere, and close everything.

        Clients have ``connection_drain_seconds`` to send a last request on each
        connection. Setting ``hurry`` ends that time early. This wait is skipped if
        there is no other replica that the clients could go to.
        """
        drain_s = self._config.connection_drain_seconds
        if (
            len(self._config.cluster.peers) <= 1
            and not self._config.cluster.read_replica
        ):
            drain_s = 0.0
        self.consensus.forget_view()
        self.api.begin_stop()  # From now on, /ready returns 503.
        self.duties.heartbeats.stop_waiting()
        await self.replication.replica.hand_over()
        await self.api.answer_last_requests(drain_s, hurry)
        await self._stop_listening()
        await self._token_use.stop()
        await self.replication.stop()
        await self._stop_background_tasks()

    def reload(self, load: Callable[[], Config]) -> Reload:
        """Return the handler for SIGHUP. ``load`` reads the settings again."""
        return Reload(
            self._config,
            load,
            read_now=self.protection.read_now,
            problems=self._reasons,
        )

    def _renew_check_ca(self, loop: asyncio.AbstractEventLoop) -> None:
        """Reload the CA file of health checks.

        Runs in a thread. Raises ValueError if the file cannot be used.
        """
        setup = check_worker.setup_of(self._config.health_check, self._worker_setup)
        tls = health_checks.tls_of(self._config.health_check)

        def use() -> None:
            if setup != self._worker_setup:
                self._worker_setup = setup
                self.prober.trust(tls)
                self.workers.restart_with(check_worker.program_of(setup))

        loop.call_soon_threadsafe(use)

    async def _listen(self) -> None:
        try:
            await self.api.start()
        except OSError as error:
            bind = self._config.bind_address
            message = f"cannot listen on {bind} (SERVICE_REGISTRY_BIND): {error}"
            raise StartRefused(message) from error
        try:
            for frontend in self.frontends:
                await frontend.start()
        except CannotListen as error:
            raise StartRefused(str(error)) from error

    async def _stop_listening(self) -> None:
        await self.api.stop()
        for frontend in self.frontends:
            await frontend.stop()

    async def _run_background_tasks(self) -> None:
        """Run the tasks that last for the replica's whole life.

        The process ends if one of the tasks fails. Otherwise the replica would look
        healthy, but no longer end leases, count calls, or notice new certificates.
        """
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.duties.run())
                group.create_task(self.routing.run())
                group.create_task(self.protection.run())
                group.create_task(self._issuer_keys.run())
                group.create_task(self._freezer.run())
                group.create_task(self._context.hosts.run())
                for frontend in self.frontends:
                    group.create_task(frontend.run())
                group.create_task(self._observe())
                group.create_task(systemd.keep_informed(self._view_with_problems))
        except Exception:
            log.critical("A background task failed; this replica stops", exc_info=True)
        end_process("a background task ended")

    def _xds_pool(self) -> MemoryPool | None:
        return next((one.pool for one in self.frontends if one.pool), None)

    def _connections_bytes(self) -> int:
        has_tls, xds = self.protection.certificates is not None, self._xds_pool()
        http_bytes = self.api.connections * (TLS_BYTES if has_tls else PLAIN_BYTES)
        return http_bytes + (xds.memory.used if xds else 0)

    async def _observe(self) -> None:
        """Run the non-essential tasks, whose failure does not stop the replica.

        No response depends on them.
        """
        context, xds = self._context, self._xds_pool()
        connections = ConnectionMemory(
            self.replication.memory_limit_bytes,
            has_tls=self.protection.certificates is not None,
        )
        context.watchers.is_outgrowing = connections.is_outgrowing
        tasks: dict[str, Callable[[], Awaitable[None]]] = {
            "memory": self._memory.run,
            "overload": context.overload.run,
            "throttling": self._throttling.run,
            "connections": partial(connections.run, context, self.api, xds),
            "lifetimes": context.lifetimes.run,
            "activity": context.activity.run,
            "callers": self._callers.run,
            "token use": self._token_use.run,
            "token expiry": context.token_meter.run,
            "traffic": context.traffic.run,
            "versions": self.routing.counter.run,
            "last hour": context.last_hour.run,
        }
        async with asyncio.TaskGroup() as group:
            for name, task in tasks.items():
                group.create_task(supervise(task, name=name, observer=self._metrics))

    async def _stop_background_tasks(self) -> None:
        if self._background is not None:
            self._background.cancel()
            await asyncio.wait([self._background])
        await self.workers.close()
        await self.prober.close()

    def _make_api(self) -> ApiServer:
        config, certificates = self._config, self.protection.certificates
        elsewhere = sum(frontend.max_connections for frontend in self.frontends)
        return ApiServer(
            self._context,
            [frontend.mount() for frontend in self.frontends],
            host=config.bind_address.host,
            port=config.bind_address.port,
            stop_within_s=STOP_REQUESTS_WITHIN_S,
            max_connections=max(1, connections_allowed(read_limit()[0]) - elsewhere),
            tls=None if certificates is None else certificates.context,
            admin_socket=Path(config.cluster.data_dir) / ADMIN_SOCKET,
        )

    def _make_context(self, shared: ReplicaContext) -> Context:
        machine, refusals = self.replication.machine, Refusals()
        hosts = HostAddresses(shared.catalog, shared.pacer)
        shared.listen(hosts)
        traffic = self.routing.traffic
        versions = Versions(shared, traffic, self._config.load_balancing.strategy)
        return Context(
            **vars(shared),
            config=self._config,
            metrics=self._metrics,
            discovery=Discovery(consensus=self.consensus, machine=machine),
            registrar=self._make_registrar(shared),
            gate=self.protection.gate,
            refusals=refusals,
            watch=Watch(machine, self.consensus, shared.clock),
            hosts=hosts,
            drains=Drains(shared),
            picker=self.routing.picker,
            slow_start=self.routing.slow_start,
            reports=self.routing.reports,
            policies=self.routing.policies,
            breakers=self.routing.breakers,
            traffic=traffic,
            versions=versions,
            last_hour=LastHour(shared, versions),
            why=Why(
                replace(shared, view=self._view_with_problems),
                refusals,
                self._check_settings,
                hosts.failure_of,
                known_ids,
                is_in_kubernetes=Pod.here(os.environ) is not None,
            ),
            activity=Activity(self._metrics, shared.clock),
            consensus=self.consensus,
            vitals=self._vitals,
            problems=self._problems,
            certificates=self.protection.certificates,
        )

    def _make_registrar(self, shared: ReplicaContext) -> Registrar:
        config = self._config
        return Registrar(
            shared,
            renewer=self.duties.heartbeats,
            new_id=service_ids().__next__,
            settings=RegistrationDefaults(
                ttl_seconds=config.service_ttl_seconds,
                initial_status=Status(config.health_check.initial_status),
                exclusive=config.registration.exclusive_address == "replace",
                checks=self._check_settings,
            ),
            checks=CheckRules(
                kinds={kind: available(kind) for kind in KINDS},
                literal_refusal=self._check_rules.literal_refusal,
            ),
        )

    def _add_metrics(self) -> None:
        metrics, syncs = self._metrics, self.replication.syncs
        loop = asyncio.get_running_loop()
        metrics.build = (VERSION, str(SCHEMA), platform.python_version())
        metrics.register_source(
            self._context.hosts.counters,
            self._context.overload.counters,
            self.replication.counters,
            self.duties.counters,
            self.workers.counters,
            self.routing.counters,
            self._callers.counters,
            self._memory.counters,
            self._throttling.counters,
            self._check_memory.counters,
            lambda: {"registry_tasks": float(len(asyncio.all_tasks(loop)))},
        )
        if self._shipper is not None:
            metrics.register_source(self._shipper.counters)
        metrics.register_histogram(
            "registry_raft_sync_duration_seconds", lambda: {(): syncs.latencies}
        )
        metrics.register_families(self.protection.expiry.families)
        metrics.register_families(self._issuer_keys.families)
        metrics.register_families(self._memory.families)
        metrics.register_families(self._ended_sessions)

    def _ended_sessions(self) -> dict[str, dict[str, int]]:
        destroyed = {"destroyed": self._context.key_writes.destroyed}
        return {"registry_sessions_ended_total": self.duties.sessions.ended | destroyed}

    def _vitals(self) -> Vitals:
        replication = self.replication
        counters = replication.replica.counters()
        free_bytes = counters.get("disk_free_bytes")
        free_inodes = counters.get("disk_free_inodes")
        return Vitals(
            version=VERSION,
            schema=SCHEMA,
            is_open=self.protection.is_open_at(self._config.bind_address),
            at_ms=self._clock.wall_ms(),
            disk_free_bytes=None if free_bytes is None else int(free_bytes),
            disk_free_inodes=None if free_inodes is None else int(free_inodes),
            sync_p99_s=replication.syncs.p99_s(),
            partly_reachable=self.duties.monitor.partly_reachable(MAX_PARTLY_REACHABLE),
            raft_security=replication.links.accepts(),
            secured_by=replication.links.secured_by(),
            ip_addresses=replication.ip_addresses(),
            reasons=self._reasons() | reasons(self.consensus.view()),
            consul_agent_per_machine=self._config.consul.agent_per_machine,
            cpu_limit=self._throttling.latest,
        )

    def _view_with_problems(self) -> ClusterView:
        view = self.consensus.view()
        return replace(view, degraded=(*view.degraded, *self._problems()))

    def _problems(self) -> tuple[str, ...]:
        """Return the codes of all problems outside the cluster itself."""
        shipping = () if self._shipper is None else self._shipper.problems()
        overload = self._context.overload.problems()
        scarce = (*self.api.problems(), *self._memory.problems(), *overload)
        return (*self.duties.problems(), *scarce, *shipping, *self._reasons())

    def _reasons(self) -> dict[str, str]:
        """Describe the problems with key files, tokens and certificates, by code."""
        return (
            self.protection.problems()
            | self._issuer_keys.problems()
            | self.replication.file_problems()
        )
