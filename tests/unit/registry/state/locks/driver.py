"""Applies commands on locks, each in an entry of its own, and checks the invariants."""

from msgspec.msgpack import encode

from bench.fakes.catalog import AgreedMachine
from cluster.offline import first_index_at
from registry.state.catalog import outcomes
from registry.state.catalog.commands import SCHEMA
from registry.state.keys.records import Terms, Tie
from registry.state.locks.commands import (
    BreakLock,
    ExpireLocks,
    ReleaseLock,
    RenewLock,
    TakeLock,
)
from registry.state.locks.limits import elected_service
from tests.support.one_by_one import apply_one
from tests.support.oracles import catalog_invariants, lock_invariants
from tests.support.registrations import register_command

LEAD = "leader:db"
NOW_MS = 1_800_000_000_000


def take_command(name, owner="anna", ttl_s=15.0, service_id=None):
    """In an election, the owner's name is also the id of its registration."""
    service = elected_service(name)
    ties = (Tie(service_id or owner, listed_in=service),) if service else ()
    return TakeLock(
        session_id=name, terms=Terms(ttl_s, ties=ties, owner=owner), at_ms=0
    )


class LockDriver:
    def __init__(self, schema=SCHEMA):
        self.machine, self.index = AgreedMachine(schema=schema), 1

    @property
    def store(self):
        return self.machine.locks.store

    def apply(self, command):
        self.index += 1
        outcome = apply_one(self.machine, self.index << 8, encode(command))
        self.machine.applied(self.index)
        catalog_invariants.check(self.machine.state)
        lock_invariants.check(self.machine)
        return outcomes.decode(outcome).code

    def register(self, *service_ids, name="db", **fields):
        for each in service_ids:
            self.apply(register_command(each, name, each, 80, **fields))

    def take(self, name, *terms, **more):
        return self.apply(take_command(name, *terms, **more))

    def renew(self, name, owner="anna"):
        return self.apply(RenewLock(session_id=name, client=owner))

    def release(self, name, owner="anna"):
        return self.apply(ReleaseLock(name=name, owner=owner, at_ms=0))

    def break_lock(self, name, fence=None):
        fence = fence or self.fence(name)
        return self.apply(BreakLock(name=name, fence=fence, at_ms=0))

    def expire(self, seen=None, **ends):
        return self.apply(ExpireLocks(seen=seen or self.index, at_ms=0, **ends))

    def fence(self, name):
        return self.store.sessions[name].created_at

    def chunks(self):
        return list(self.machine.snapshot())

    def restore(self, chunks):
        list(self.machine.restore(iter(chunks)))


def restored(chunks, schema=SCHEMA, now_ms=NOW_MS):
    """Return a replica of a new cluster, after it has read its first snapshot."""
    offline, replica = LockDriver(schema), LockDriver(schema)
    offline.restore(chunks)
    replica.index = first_index_at(now_ms, after=offline.machine.catalog.index)
    offline.machine.begin_cluster_at(replica.index)
    replica.restore(offline.chunks())
    return replica
