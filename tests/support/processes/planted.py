"""The registry with a planted defect.

Usage: ``python -m tests.support.processes.planted DEFECT[+DEFECT…] serve …``.

The same processes, command line and wiring as `registry serve`, so that whatever judges
real replicas can be seen to find each of these.
"""

import asyncio
import gc
import os
import signal
import sys
import time
import zlib
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

import orjson

from cluster.raft.divergence import Divergence
from cluster.raft.leader_contact import LeaderContact
from cluster.raft.nearness import Nearness
from cluster.readers.intake import Intake
from cluster.readers.messages import Entries
from cluster.replica import Replica
from cluster.state_machine import Applied
from cluster.storage import files
from cluster.transport.connection import Connection
from registry.cli import main
from registry.coordination.keys.barriers import SharedBarriers
from registry.discovery.reads import Consistency, Discovery, Provenance
from registry.health.leases.clock import LeaseClock
from registry.health.leases.expiry_queue import Countdown, ExpiryQueue
from registry.health.monitor import Leadership
from registry.http.access.cluster_tokens import ClusterTokens
from registry.node.leader_duties import Duties
from registry.protocols.consul.keys import session_terms
from registry.replication.confirmations import Confirmations
from registry.replication.consensus import ReplicaConsensus
from registry.state.catalog import machine
from registry.state.catalog.commands import Deregister
from registry.state.catalog.outcomes import Code, Outcome, encode
from registry.state.catalog.state import State

# How long the hasty one waits for the log before it answers all the same.
HASTE_S = 0.001
# Of so many deregisters a replica does not apply one, each another.
SKIP_EACH = 20
# Of so many consistent reads a replica breaks at one.
FAIL_EACH = 20
LAG_S = 0.01
LATE_S = 12.0

_under_way: set[asyncio.Task[Applied]] = set()


def _acknowledge_before_commit() -> None:
    """Every write is answered as done a moment after it was handed to the log."""
    propose, propose_all = Replica.propose, Replica.propose_all

    async def hastily(replica: Replica, proposing, count: int | None) -> Applied:
        commit = asyncio.create_task(proposing)
        _under_way.add(commit)
        commit.add_done_callback(_under_way.discard)
        done, _ = await asyncio.wait([commit], timeout=HASTE_S)
        if done:
            return commit.result()
        commit.add_done_callback(lambda task: task.cancelled() or task.exception())
        position = (replica.applied_index + 1) << 8
        outcome = encode(Outcome(Code.OK, position, (Code.OK,)))
        return Applied(position, outcome if count is None else [outcome] * count)

    async def hasty(self: Replica, command: bytes, **how) -> Applied:
        return await hastily(self, propose(self, command, **how), None)

    async def hasty_all(self: Replica, commands, withdrawn, **how) -> Applied:
        proposing = propose_all(self, commands, withdrawn, **how)
        return await hastily(self, proposing, len(commands))

    setattr(Replica, "propose", hasty)  # noqa: B010
    setattr(Replica, "propose_all", hasty_all)  # noqa: B010


def _serve_before_catch_up() -> None:
    """What the disk held counts as the truth from the first moment on."""
    setattr(LeaderContact, "_has_leaders_log", lambda _: True)  # noqa: B010
    setattr(Nearness, "check", lambda _: True)  # noqa: B010
    # Otherwise it would wait for a schema, and might catch up meanwhile.
    setattr(LeaderContact, "is_settled", lambda _: True)  # noqa: B010


def _evict_on_own_clock() -> None:
    """Every replica ends leases, leader or not, and by its own wall clock."""

    def read(_: LeaseClock, now_s: float) -> float:
        return time.time()

    run = Duties.run

    async def run_all(self: Duties) -> None:
        duties: dict[str, Callable[[], Awaitable[None]]] = {}
        self.add_to(duties.__setitem__)
        await asyncio.gather(run(self), duties["leases"]())

    setattr(LeaseClock, "read", read)  # noqa: B010
    setattr(LeaseClock, "sure", read)  # noqa: B010
    setattr(Duties, "run", run_all)  # noqa: B010


def _skip_syncs() -> None:
    """What was written counts as durable."""
    setattr(files, "_sync", lambda descriptor: None)  # noqa: B010


def _skip_some_deregisters() -> None:
    """Each replica says that it removed some that it kept, and compares no CRCs."""
    handlers = machine._HANDLERS
    deregister = handlers[Deregister]
    own = os.getpid()

    def forgetful(state: State, position: int, command: Deregister) -> Outcome:
        # Each replica skips every SKIP_EACH-th id of a numbered series.
        stem = command.service_id.rstrip("0123456789")
        number = int(command.service_id.removeprefix(stem) or 0)
        if (zlib.crc32(f"{own} {stem}".encode()) + number) % SKIP_EACH == 0:
            return Outcome(Code.OK)
        return deregister(state, position, command)

    handlers[Deregister] = forgetful
    setattr(Divergence, "_compare", lambda *_: None)  # noqa: B010


def _lose_one_write() -> None:
    """All replicas acknowledge one deregistration, and do not apply it."""
    deregister = machine._HANDLERS[Deregister]
    numbers = count()

    def losing(state: State, position: int, command: Deregister) -> Outcome:
        if command.service_id.startswith(("kept-", "loadtest-")) and next(numbers) == 0:
            return Outcome(Code.OK)
        return deregister(state, position, command)

    machine._HANDLERS[Deregister] = losing


def _read_without_barrier() -> None:
    """A consistent read of a service is answered from the replica's own state."""
    setattr(ReplicaConsensus, "barrier", lambda *_, **__: asyncio.sleep(0))  # noqa: B010


def _delay_the_network() -> None:
    """No defect by itself: replicas hear each other late, as between zones."""
    receive = Connection.data_received

    def delayed(self: Connection, data: bytes) -> None:
        asyncio.get_running_loop().call_later(LAG_S, receive, self, data)

    setattr(Connection, "data_received", delayed)  # noqa: B010


def _slow_the_disk() -> None:
    """No defect: with "0.7 10" in DATA_DIR.slow, each tenth sync takes 0.7 s longer."""
    control, numbers = Path(os.environ["SERVICE_REGISTRY_DATA_DIR"] + ".slow"), count(1)

    def slowly(sync: Callable[[int], None], descriptor: int) -> None:
        with suppress(FileNotFoundError):
            delay_s, each = map(float, control.read_text().split())
            time.sleep(0 if next(numbers) % each else delay_s)
        sync(descriptor)

    setattr(files, "_sync", partial(slowly, files._sync))  # noqa: B010
    setattr(os, "fsync", partial(slowly, os.fsync))  # noqa: B010


def _shorten_leases() -> None:
    """Each lease ends after two thirds of its time."""
    at = ExpiryQueue._ends_s

    def ends_s(self: ExpiryQueue, countdown: Countdown) -> float:
        return at(self, countdown) - countdown.lasts_s / 3

    setattr(ExpiryQueue, "_ends_s", ends_s)  # noqa: B010


def _break_at_some_reads() -> None:
    """Some consistent reads end in an error of our own."""
    reach = Discovery.reach
    numbers = count(1)

    async def fragile(
        self: Discovery, wanted: Consistency, *, deadline_s: float
    ) -> Provenance:
        if wanted.consistent and next(numbers) % FAIL_EACH == 0:
            raise RuntimeError("planted")
        return await reach(self, wanted, deadline_s=deadline_s)

    setattr(Discovery, "reach", fragile)  # noqa: B010


def _take_the_plain_ttl() -> None:
    """A session lasts as long as its client has asked, and not twice as long."""
    session_terms.TTL_FACTOR /= 2


def _read_keys_without_barrier() -> None:
    """A replica answers from its own state."""
    setattr(SharedBarriers, "barrier", lambda *_: asyncio.sleep(0))  # noqa: B010


def _refuse_new_tokens() -> None:
    """A replica takes its own tokens for current."""
    setattr(Confirmations, "is_current", lambda _: asyncio.sleep(0, True))  # noqa: B010


def _keep_grants() -> None:
    """A token that was used once outlives its removal."""
    setattr(ClusterTokens, "tokens_changed", lambda *_: None)  # noqa: B010


def _enter_checks_late() -> None:
    """A new leader gets to its checks only after ``LATE_S``, as if it lacked CPU."""
    enter_all = Leadership._enter_all

    async def late(self: Leadership) -> None:
        await asyncio.sleep(LATE_S if self._catalog.instances.count else 0)
        await enter_all(self)

    setattr(Leadership, "_enter_all", late)  # noqa: B010


def _skip_missed_entries() -> None:
    """A read replica goes on where its new feeder is, and compares no CRCs."""

    async def apply(self: Intake, message: Entries) -> None:
        for entry in message.entries:
            kept = entry if self.is_confirmed or not self.caught_up else b""
            self._ledger.apply(self._ledger.index + 1, kept)
        self.is_confirmed = True

    setattr(Intake, "_apply", apply)  # noqa: B010


def _report_collections() -> None:
    """No defect: SIGURG forces a full garbage collection, and prints its figures."""

    def collect(*_: object) -> None:
        began_s = time.thread_time()
        dead = gc.collect()
        took_ms = (time.thread_time() - began_s) * 1000
        figures = {"visited": len(gc.get_objects()), "dead": dead, "ms": took_ms}
        figures["blocks"] = sys.getallocatedblocks()
        os.write(1, orjson.dumps({"message": "Collected", **figures}) + b"\n")

    signal.signal(signal.SIGURG, collect)


DEFECTS: dict[str, Callable[[], None]] = {
    "acknowledge-before-commit": _acknowledge_before_commit,
    "serve-before-catch-up": _serve_before_catch_up,
    "evict-on-own-clock": _evict_on_own_clock,
    "skip-syncs": _skip_syncs,
    "skip-some-deregisters": _skip_some_deregisters,
    "lose-one-write": _lose_one_write,
    "read-without-barrier": _read_without_barrier,
    "delay-the-network": _delay_the_network,
    "slow-the-disk": _slow_the_disk,
    "shorten-leases": _shorten_leases,
    "break-at-some-reads": _break_at_some_reads,
    "take-the-plain-ttl": _take_the_plain_ttl,
    "read-keys-without-barrier": _read_keys_without_barrier,
    "refuse-new-tokens": _refuse_new_tokens,
    "keep-grants": _keep_grants,
    "enter-checks-late": _enter_checks_late,
    "skip-missed-entries": _skip_missed_entries,
    "report-collections": _report_collections,
}

if __name__ == "__main__":
    for name in sys.argv.pop(1).split("+"):
        DEFECTS[name]()
    main()
