"""Runs seeds, in this process or in several, and adds their results up."""

import logging
import multiprocessing
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from random import Random

from cluster.config import ClusterConfig
from cluster.ports import Surroundings
from cluster.raft import library
from cluster.state_machine import StateMachine
from registry.node.leader_duties import Duties
from registry.state.catalog.commands import SCHEMA
from tests.programs.simulation.call_stage import CallStage
from tests.programs.simulation.catalog_clients import CatalogWorkload, SimCatalog
from tests.programs.simulation.check_clients import CheckWorkload
from tests.programs.simulation.clients import MakeMachine, MakeWorkload
from tests.programs.simulation.duty_replica import kind_of
from tests.programs.simulation.instance_clients import InstanceWorkload
from tests.programs.simulation.key_clients import KeyWorkload, draw_for_keys
from tests.programs.simulation.key_replica import KeyReplica, SimKeysCatalog
from tests.programs.simulation.lease_clients import LeaseWorkload
from tests.programs.simulation.lease_stage import LeaseStage
from tests.programs.simulation.link_clients import LinkWorkload
from tests.programs.simulation.list_clients import LargeWorkload, ListWorkload
from tests.programs.simulation.list_machine import ListMachine
from tests.programs.simulation.lock_clients import LockWorkload
from tests.programs.simulation.lock_replica import LockReplica, SimLocksCatalog
from tests.programs.simulation.outage_clients import OutageWorkload
from tests.programs.simulation.overloads import OverloadedReplica, OverloadWorkload
from tests.programs.simulation.profiles import (
    Conditions,
    draw,
    draw_for_addresses,
    draw_for_calls,
    draw_for_catalog,
    draw_for_images,
    draw_for_instances,
    draw_for_large,
    draw_for_leases,
    draw_for_members,
    draw_for_moving,
    draw_for_outages,
    draw_for_syncs,
    with_readers,
)
from tests.programs.simulation.services import draw_lenient
from tests.programs.simulation.sync_clients import SyncWorkload
from tests.programs.simulation.token_clients import TokenWorkload, draw_for_tokens
from tests.programs.simulation.token_replica import TokenReplica
from tests.programs.simulation.versions import FIRST
from tests.programs.simulation.worker_duties import WorkerDuties
from tests.programs.simulation.world import Result, World
from tests.support.simulation.host import MakeReplica, ReplicaPort

SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class Stage:
    """What the worlds of one workload are made of."""

    machine: MakeMachine
    workload: MakeWorkload
    replica: MakeReplica
    schema: int = FIRST
    draw: Callable[..., Conditions] = draw


def _replica(
    config: ClusterConfig, machine: StateMachine, surroundings: Surroundings
) -> ReplicaPort:
    return kind_of(config)(config, machine, surroundings)


def _uneven_duties(context, prober, settings) -> Duties:
    """Every second replica has so few files that two probes crowd its scheduler."""
    if ord(context.view().node_id[-1]) % 2:
        return Duties(context, prober, settings)
    return Duties(context, prober, settings, max_probes=3)


def lease_stage(make_duties: Callable[..., Duties] = _uneven_duties) -> Stage:
    """Make the stage of one run with duties; they may be broken ones."""
    parts = LeaseStage(make_duties)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_leases)


def check_stage() -> Stage:
    """Make the stage of one run with duties and named checks."""
    parts = LeaseStage(make_workload=CheckWorkload)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_leases)


def instance_stage(make_duties: Callable[..., Duties] = Duties) -> Stage:
    """Make the stage of one run with duties, separate instances and machines."""
    parts = LeaseStage(make_duties, InstanceWorkload)
    return Stage(
        parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_instances
    )


def sync_stage() -> Stage:
    """Make the stage of one run with duties, syncs and their copies."""
    parts = LeaseStage(make_workload=SyncWorkload)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_syncs)


def link_stage() -> Stage:
    """Make the stage of one run with duties, links and failovers."""
    parts = LeaseStage(make_workload=LinkWorkload)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_keys)


def outage_stage() -> Stage:
    """Make the stage of one run with duties, outages and callers."""
    parts = LeaseStage(make_workload=OutageWorkload)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_outages)


def key_stage() -> Stage:
    """Make the stage of one run with keys and sessions."""
    parts = LeaseStage(Duties, KeyWorkload, SimKeysCatalog, KeyReplica)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_keys)


def lock_stage() -> Stage:
    """Make the stage of one run with locks, elections and restores."""
    parts = LeaseStage(Duties, LockWorkload, SimLocksCatalog, LockReplica)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_keys)


def token_stage() -> Stage:
    """Make the stage of one run with tokens."""
    parts = LeaseStage(make_workload=TokenWorkload, make_replica=TokenReplica)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_tokens)


def lenient_stage() -> Stage:
    """Make the stage of one run with duties and lenient checks."""
    parts = LeaseStage(make_workload=partial(LeaseWorkload, draw=draw_lenient))
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_leases)


def overload_stage() -> Stage:
    """Make the stage of one run with duties and overloaded replicas."""
    parts = LeaseStage(make_workload=OverloadWorkload, make_replica=OverloadedReplica)
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_leases)


def moving_stage() -> Stage:
    """Make the stage of one run with duties, while the members change."""
    return replace(lease_stage(), draw=draw_for_moving)


def call_stage() -> Stage:
    """Make the stage of one run with calls."""
    parts = CallStage()
    return Stage(parts.machine, parts.workload, parts.replica, SCHEMA, draw_for_calls)


WORKLOADS: dict[str, Callable[[], Stage]] = {
    "lists": lambda: Stage(ListMachine, ListWorkload, _replica),
    "catalog": lambda: Stage(
        SimCatalog, CatalogWorkload, _replica, SCHEMA, draw_for_catalog
    ),
    "leases": lease_stage,
    "checks": check_stage,
    "instances": instance_stage,
    "workers": partial(lease_stage, WorkerDuties),
    "named-workers": partial(instance_stage, partial(WorkerDuties, fails=False)),
    "syncs": sync_stage,
    "links": link_stage,
    "outages": outage_stage,
    "lenient": lenient_stage,
    "overloads": overload_stage,
    "moving": moving_stage,
    "calls": call_stage,
    "keys": key_stage,
    "locks": lock_stage,
    "tokens": token_stage,
    "members": lambda: Stage(
        ListMachine, ListWorkload, _replica, draw=draw_for_members
    ),
    "addresses": lambda: Stage(
        ListMachine, ListWorkload, _replica, draw=draw_for_addresses
    ),
    "large": lambda: Stage(ListMachine, LargeWorkload, _replica, draw=draw_for_large),
    "images": lambda: Stage(ListMachine, ListWorkload, _replica, draw=draw_for_images),
}
# The judges of these workloads repeat the product's policies: when a lease ends, a
# check gives its verdict, a breaker moves, or a service fails over or is down. The
# judges of all others demand safety. See `tests/support/seeds.py`.
POLICY_WORKLOADS = frozenset(
    (
        "leases",
        "checks",
        "instances",
        "workers",
        "named-workers",
        "links",
        "outages",
        "lenient",
        "moving",
        "calls",
        "overloads",
    )
)


@dataclass(frozen=True, slots=True)
class Seed:
    """Everything that determines a run."""

    number: int
    profile: str = "mixed"
    nodes: int | None = None
    seconds: float = SECONDS
    workload: str = "lists"
    readers: int = 0


def run_seed(seed: Seed, *, echo: Callable[[str], None] | None = None) -> Result:
    """Run one seed of the real cluster code."""
    logging.disable(logging.CRITICAL)
    return make_world(seed, WORKLOADS[seed.workload](), echo).run()


def make_world(
    seed: Seed, stage: Stage, echo: Callable[[str], None] | None = None
) -> World:
    """Draw the world of a seed, and give its clock to the Raft library."""
    random = Random(f"{seed.number}/conditions")
    conditions = stage.draw(
        seed.profile, random, nodes=seed.nodes, seconds=seed.seconds
    )
    if seed.readers and conditions.nodes == 1:  # A cluster of one has no Raft port.
        conditions = stage.draw(seed.profile, random, nodes=3, seconds=seed.seconds)
    world = World(
        seed.number,
        with_readers(conditions, seed.readers),
        stage.replica,
        stage.machine,
        stage.workload,
        schema=stage.schema,
        echo=echo,
    )
    library.install(world.sim.time_here, Random(f"{seed.number}/library"))
    return world


def run_seeds(seeds: list[Seed], *, jobs: int) -> Iterator[Result]:
    """Run many, as results come in; in processes of their own if ``jobs`` > 1."""
    if jobs == 1:
        yield from map(run_seed, seeds)
        return
    spawning = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(jobs, mp_context=spawning) as pool:
        yield from pool.map(run_seed, seeds, chunksize=2)


@dataclass(slots=True)
class Totals:
    """What many seeds came to."""

    counts: Counter[str]
    failures: list[Result]
    seeds: int = 0
    simulated_s: float = 0.0
    took_s: float = 0.0

    def add(self, result: Result) -> None:
        """Count one result."""
        self.counts.update(result.counts)
        self.seeds += 1
        self.simulated_s += result.simulated_s
        self.took_s += result.took_s
        if result.violation is not None:
            self.failures.append(result)
