"""The estimate against what Python allocates. The soaks measure real replicas."""

import gc
import sys
import tracemalloc

import msgspec
import pytest

from registry.limits.quotas import memory_model as model
from registry.node.memory import room_for_keys_pct
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.commands import SCHEMA, Past, Register, SetPolicy
from registry.state.catalog.failovers.vacated import VacatedAddresses
from registry.state.catalog.policies.policy import Policy, Route, Share, Subset
from registry.state.keys.commands import OpenSession
from registry.state.keys.limits import KEY_LIMITS
from registry.state.keys.records import Terms
from tests.support.one_by_one import apply_one

COUNT = 300
# Python may allocate its table of interned strings again at any time. The table is one
# block of at least this size, and no block of these small catalogs is as large.
INTERNED_TABLE_BYTES = 900_000
KINDS = {
    "small": lambda n: {},
    "a service each": lambda n: {"name": f"job-{n}"},
    "large": lambda n: {"metadata": {f"k{i}": f"{n:960}" for i in range(8)}},
    "many values": lambda n: {"metadata": {f"{n}-{i}": f"{n}.{i}" for i in range(64)}},
    "many tags": lambda n: {"tags": tuple(f"t{n}-{i}" for i in range(32))},
    "shared values and tags": lambda n: {
        "metadata": {f"k{i}": "v" for i in range(20)},
        "tags": tuple(f"t{i}" for i in range(20)),
    },
}


def registering(more):
    usual = {"name": "leak", "port": 80, "ttl_seconds": 60.0, "at_ms": 1}
    return lambda n: Register(
        service_id=f"{n:036}", host=f"{n}.host", **usual | more(n)
    )


def large_policy(n):
    subsets = [Subset(f"{n}.{i}", metadata={f"k{n}": f"{i:20}"}) for i in range(4)]
    split = tuple(Share(subset, 25.0) for subset in subsets)
    routes = tuple(Route({"tenant": f"{n}-{i}"}, split=split) for i in range(8))
    return SetPolicy(name=f"job-{n}", policy=Policy(routes=routes), at_ms=1)


def large_session(n):
    checks = tuple(f"{n}-{i:100}" for i in range(16))
    terms = Terms(name=f"{n:500}", node=f"{n:400}", service_checks=checks)
    return OpenSession(session_id=f"{n:036}", terms=terms, at_ms=1)


COMMANDS = {kind: registering(more) for kind, more in KINDS.items()}
COMMANDS |= {"large policies": large_policy, "large sessions": large_session}


@pytest.mark.slow
@pytest.mark.parametrize("kind", COMMANDS)
def test_the_estimate_covers_the_state_without_wasting_memory(kind):
    machine = ReplicatedCatalog()
    machine.agreed(SCHEMA)
    encoded = [msgspec.msgpack.encode(COMMANDS[kind](n)) for n in range(COUNT)]

    # This empties Python's free lists. tracemalloc misses objects that come from them.
    gc.collect()
    tracemalloc.start()
    for index, command in enumerate(encoded, 1):
        apply_one(machine, index << 8, command)
        machine.applied(index)
    snapshot = tracemalloc.take_snapshot()
    tracemalloc.stop()

    # Bounded tables of recent values are no part of the state.
    own = snapshot.filter_traces([tracemalloc.Filter(False, "*/addresses.py")])
    allocated = sum(one.size for one in own.traces if one.size < INTERNED_TABLE_BYTES)
    catalog = machine.catalog
    estimate = model.state_bytes(catalog, machine.keys.store, machine.locks.store)
    stored = catalog.instances.leases, catalog.policies.entries
    assert COUNT in map(len, (*stored, machine.keys.store.sessions))
    assert allocated < estimate + sum(model.past_bytes(catalog).values())
    assert estimate < 2.5 * allocated


def test_a_full_store_fits_beside_20_000_checked_instances_and_100_000_sessions():
    limit_bytes = 512 * model.MIB
    count, size_bytes = KEY_LIMITS.in_room(room_for_keys_pct(limit_bytes))
    keys = count * model.KEY_BYTES + size_bytes * 9 // 8
    instances = 20_000 * (model.REGISTRATION_BYTES + model.SERVICE_BYTES // 5 + 2_000)

    used = keys + instances + 100_000 * model.SESSION_BYTES

    assert used < model.quota_bytes(limit_bytes)


def test_the_estimate_covers_a_vacated_address():
    names = [sys.intern(f"service-{n}") for n in range(5_000)]
    vacated = VacatedAddresses(len(names))

    gc.collect()
    tracemalloc.start()
    for n, name in enumerate(names):
        vacated.add((name, f"10.0.{n >> 8}.{n & 255}", 80), 1_000 + n, is_lost=True)
        vacated.changed.clear()
    allocated, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert allocated / len(names) < model.PAST_BYTES[Past.VACATED]
