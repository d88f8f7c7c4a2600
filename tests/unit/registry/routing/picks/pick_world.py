"""Picks of one replica over the real catalog."""

import random as random_module
from collections import Counter
from dataclasses import replace

from bench.fakes.clock import FakeClock
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.model import BreakerState, MetadataValue, ServiceId, ServiceName, Status
from registry.ports import Clock
from registry.routing.picks.leases import PickLeases
from registry.routing.picks.picker import Picker
from registry.routing.picks.request import Picked, PickRequest
from registry.routing.picks.slow_start import SlowStart
from registry.routing.picks.trial_calls import TrialPermits
from registry.state.catalog.commands import Key, Register
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Balancing, BreakerSettings, Policy
from tests.support.catalog_driver import T0_MS, CatalogDriver
from tests.unit.registry.routing.recorder import Recorder

WEB = PickRequest("web")
# Any number of instances may be cut off.
FREE = BreakerSettings(max_ejection_pct=100, min_healthy=0)


def policy_of(balancing: Balancing | None = None, **parts: object) -> Policy:
    """Return a policy under which any number of instances may be cut off."""
    policy = Policy(balancing=balancing or Balancing(), breaker=FREE)
    return Policy(**{**_parts(policy), **parts})  # type: ignore[arg-type]


def _parts(policy: Policy) -> dict[str, object]:
    return {name: getattr(policy, name) for name in policy.__struct_fields__}


class World:
    """One replica called a. Instances differ in their ports."""

    def __init__(
        self,
        *,
        driver: CatalogDriver | None = None,
        seed: int = 1,
        strategy: str = "round_robin",
        node_id: str = "a",
        most_leases: int = 100_000,
    ) -> None:
        self.driver = driver or CatalogDriver()
        self.clock = FakeClock()
        self.observer = Recorder()
        self.skipped: set[Key] = set()
        self.is_caught_up = True
        self.steady_s = 60.0
        machine = self.driver.machine
        consensus = FakeConsensus(machine, self.clock)
        view = replace(consensus.view(), node_id=node_id)
        context = replica_context(
            machine,
            consensus,
            self.clock,
            self.observer,
            view=lambda: replace(view, caught_up=self.is_caught_up),
            random=random_module.Random(seed).random,
        )
        self.leases = PickLeases(node_id, "i", most_leases)
        self.permits = TrialPermits(context, lambda: self.steady_s)
        self.slow_start = SlowStart(context)
        self.picker = Picker(
            context,
            leases=self.leases,
            permits=self.permits,
            slow_start=self.slow_start,
            strategy=strategy,
            is_skipped=lambda key: key in self.skipped,
        )

    def add(
        self,
        *ports: int,
        name: str = "web",
        zone: str = "",
        weight: int = 1,
        version: str = "",
        tags: tuple[str, ...] = (),
        metadata: dict[str, MetadataValue] | None = None,
        status: Status = Status.HEALTHY,
    ) -> None:
        """Register instances at h:PORT, as ``{name}-{port}``."""
        for port in ports:
            self.driver.apply(
                Register(
                    service_id=ServiceId(f"{name}-{port}"),
                    name=ServiceName(name),
                    host="h",
                    port=port,
                    at_ms=T0_MS,
                    ttl_seconds=300.0,
                    zone=zone,
                    weight=weight,
                    version=version,
                    tags=tags,
                    metadata=metadata or {},
                    initial_status=status,
                )
            )

    def breaker(
        self,
        port: int,
        state: BreakerState,
        *,
        name: str = "web",
        permits: tuple[tuple[str, int], ...] = (),
    ) -> None:
        """Move the breaker of an instance."""
        code = self.driver.set_breaker(key_of(port, name), state, permits=permits)
        assert code is Code.OK

    def pick(self, wanted: PickRequest = WEB, /, **changes: object) -> Picked:
        """Pick, with changes to the request."""
        return self.picker.pick(
            replace(wanted, **changes) if changes else wanted  # type: ignore[arg-type]
        )

    def ports(self, count: int, **changes: object) -> Counter[int]:
        """Return how often each port is picked."""
        return Counter(port_of(self.pick(**changes)) for _ in range(count))


def picker_over(machine: CatalogMachine, clock: Clock) -> Picker:
    """Return the picker of a replica called a over an existing catalog."""
    consensus, random = FakeConsensus(machine, clock), random_module.Random(1).random
    context = replica_context(machine, consensus, clock, Recorder(), random=random)
    return Picker(
        context,
        leases=PickLeases("a", "i"),
        permits=TrialPermits(context, lambda: 60.0),
        slow_start=SlowStart(context),
        strategy="round_robin",
        is_skipped=lambda key: False,
    )


def key_of(port: int, name: str = "web") -> Key:
    """Return the key of an instance that ``add`` made."""
    return (ServiceName(name), "h", port)


def port_of(picked: Picked) -> int:
    """Return which instance was picked."""
    return picked.instance.registration.port
