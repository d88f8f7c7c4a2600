"""The use cases over the real catalog and a fake consensus: what API tests need."""

import asyncio
import itertools
from math import inf
from random import Random
from typing import Any

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import FakeClock
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.diagnosis.refusals import Refusals
from registry.diagnosis.vitals import Vitals
from registry.diagnosis.why.explainer import Why
from registry.discovery.reads import Discovery
from registry.discovery.registration.drains import Drains
from registry.discovery.registration.registrar import (
    CheckRules,
    Registrar,
    RegistrationDefaults,
    StatusReport,
)
from registry.discovery.watch import Watch
from registry.health.leases.check_plan import CheckSettings
from registry.health.leases.heartbeats import HeartbeatBatcher
from registry.health.networks import NetworkRules
from registry.model import (
    RegistrationRequest,
    ServiceId,
    Status,
)
from registry.node.routing import Routing
from registry.ports import Applied, Clock
from registry.protocols import known_ids
from registry.replication.proposals import Proposals
from registry.state.catalog.commands import SCHEMA, AnyCommand, Renew
from registry.state.catalog.outcomes import Code, Outcome
from registry.telemetry.activity import Activity
from registry.telemetry.metrics import Metrics
from tests.support.registrations import registration

DENIED_HOST = "169.254.169.254"
NETWORKS = NetworkRules(allow=(), deny=(DENIED_HOST,))
# As on a machine where nothing optional is installed.
KINDS = {"http": True, "tcp": True, "grpc": False}


class DirectRenewer:
    """Renews at once, each alone: the gathering has tests of its own."""

    def __init__(self, proposals: Proposals, clock: Clock) -> None:
        self._proposals = proposals
        self._clock = clock

    def is_holding(self) -> bool:
        return False

    def wait_s(self, *_: object) -> float:
        return 0.0

    def renew(
        self, service_id: ServiceId, deadline_s: float, *_: object
    ) -> asyncio.Future:
        """Propose one renewal."""
        return asyncio.ensure_future(self._renew(service_id, deadline_s))

    async def _renew(
        self, service_id: ServiceId, deadline_s: float
    ) -> tuple[int, dict[ServiceId, Code]]:
        command = Renew(service_ids=(service_id,), at_ms=self._clock.wall_ms())
        proposed = await self._proposals.propose(command, deadline_s=deadline_s)
        (code,) = proposed.outcome.items
        return proposed.index, {service_id: code}


class UseCases:
    """One replica's use cases, wired as the product wires them."""

    def __init__(
        self,
        clock: Clock | None = None,
        machine: AgreedMachine | None = None,
        settings: RegistrationDefaults | None = None,
        *,
        gathers: bool = False,
    ) -> None:
        """``gathers``: heartbeats go together as in the product, in real time."""
        numbers = itertools.count(1)
        self.fake_clock = FakeClock()
        self.clock: Clock = clock or self.fake_clock
        self.machine = machine or AgreedMachine()
        self.consensus = FakeConsensus(self.machine, self.clock)
        self.metrics = Metrics(self.consensus.view, self.machine.catalog)
        self.activity = Activity(self.metrics, self.clock)
        self.discovery = Discovery(consensus=self.consensus, machine=self.machine)
        self.context = replica_context(
            self.machine,
            self.consensus,
            self.clock,
            self.metrics,
            random=Random(1).random,
        )
        self.proposals = self.context.proposals
        self.pacer = self.context.pacer
        self.drains = Drains(self.context)
        self.routing = Routing(
            self.context,
            incarnation="1",
            strategy="round_robin",
            has_breakers=True,
            check_soon=lambda key: None,
            steady_s=lambda: inf,
        )
        self.watch = Watch(self.machine, self.consensus, self.clock)
        self.refusals = Refusals()
        self.why = Why(
            self.context, self.refusals, CheckSettings(), known_ids=known_ids
        )
        # Codes of what a duty would call wrong.
        self.problems: tuple[str, ...] = ()
        self.vitals = Vitals(
            version="1.2.3",
            schema=SCHEMA,
            is_open=False,
            at_ms=1_700_000_000_000,
            disk_free_bytes=2**30,
            sync_p99_s=0.00123,
            raft_security=("certificate", "key"),
            secured_by={"b": "key"},
            ip_addresses={"b": "10.0.0.2"},
        )
        renewer: Any = DirectRenewer(self.proposals, self.clock)
        if gathers:
            renewer = HeartbeatBatcher(self.context)
        self.registrar = Registrar(
            self.context,
            renewer=renewer,
            new_id=lambda: f"id-{next(numbers)}",
            settings=settings or RegistrationDefaults(ttl_seconds=300.0),
            checks=CheckRules(
                kinds=KINDS,
                literal_refusal=NETWORKS.literal_refusal,
            ),
        )

    @property
    def now_s(self) -> float:
        """A deadline that has come: what would wait fails at once."""
        return self.clock.now_s()

    @property
    def fast_answers(self) -> int:
        """How many answers were given without aiohttp."""
        self.metrics.settle()
        return self.metrics.counts["registry_fast_answers_total"][()]

    async def register(
        self, name: str = "web", port: int = 80, **fields: Any
    ) -> ServiceId:
        """Register an instance of ``name`` without HTTP; return its id."""
        request = RegistrationRequest(**registration(name, port=port, **fields))
        registered, _ = await self.registrar.register(request, deadline_s=self.now_s)
        return registered

    async def propose(self, command: AnyCommand) -> Applied[Outcome]:
        """Propose any other command, as a duty of the leader would."""
        return await self.proposals.propose(command, deadline_s=self.now_s)

    async def report(self, service_id: ServiceId, status: Status) -> None:
        """Let a service report its own status."""
        report = StatusReport(status)
        await self.registrar.heartbeat(service_id, deadline_s=self.now_s, report=report)
