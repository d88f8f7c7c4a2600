"""One drill: causes or awaits faults, one at a time, and then judges the cluster."""

import asyncio
import re
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Literal

from msgspec import Struct

from registry.loadtest.connection import Target
from registry.loadtest.drill.clients import LEASE_TTL_S, Clients
from registry.loadtest.drill.faults import Fault
from registry.wire.cluster import Cluster

# The clients run this long before the first fault, so that there are writes to lose.
WARM_UP_S = 2.0
# After the user's fault command has exited, the drill must see a fault within this
# time. Otherwise the drill's result is "inconclusive".
SHOWS_S = 30.0
LOOK_S = 0.1
MAX_EXAMPLES = 10
# Matches names that have no special meaning to a shell or an option parser.
_IS_PLAIN = re.compile(r"[A-Za-z0-9:][A-Za-z0-9._:-]*").fullmatch


class Plan(Struct, frozen=True):
    """The parameters of a drill. It ends after ``faults`` faults, or ``seconds``."""

    prefix: str
    faults: float
    seconds: float
    # The timeout for ``command``, the user's command that causes a fault. After the
    # command, the replicas get the same amount of time to recover.
    patience_s: float
    command: Sequence[str] = ()


class Findings(Struct):
    """The violations of one guarantee."""

    count: int
    examples: list[str]


class Result(Struct):
    """The JSON of `registry drill`."""

    verdict: Literal["passed", "failed", "inconclusive"]
    summary: str
    faults: list[Fault]
    lost_writes: Findings
    stale_reads: Findings
    early_expiries: Findings
    checked: dict[str, int]
    longest_write_pause_seconds: float
    failed_lookups: int
    is_clean: bool


class Inconclusive(Exception):
    """The drill cannot go on."""


class Drill:
    """Runs a plan.

    It calls ``begun`` before the first fault, and ``show`` after each fault.
    """

    def __init__(
        self,
        target: Target,
        plan: Plan,
        first: Cluster,
        stopped: asyncio.Event,
        begun: Callable[[], None],
        show: Callable[[int, Fault], None],
    ) -> None:
        self._plan, self._stopped = plan, stopped
        self._begun, self._show = begun, show
        self._clients = Clients(target, plan.prefix, first)
        self._faults = self._clients.faults

    async def run(self) -> Result:
        """Run the drill, judge its results, and remove its instances."""
        clients, doubt = self._clients, ""
        clients.start()
        try:
            await self._drill()
        except Inconclusive as error:
            doubt = str(error)
        finally:
            await clients.stop()
            has_read = await clients.check()
            is_clean = await clients.remove()
        if fault := self._faults.current:
            self._show(len(self._faults.ended) + 1, fault)
            doubt = doubt or f"it ended during a fault: {self._faults.last_sign}"
        if not has_read:
            doubt = doubt or "no replica could answer its last reads"
        if not self._faults.ended:
            doubt = doubt or "it saw no fault"
        return _result(clients, doubt, is_clean=is_clean)

    async def _drill(self) -> None:
        plan, faults, clients = self._plan, self._faults, self._clients

        def is_over() -> bool:
            is_time = clients.now_s() >= plan.seconds or self._stopped.is_set()
            return is_time or len(faults.ended) >= plan.faults

        def is_whole() -> bool:
            is_warm = clients.now_s() > WARM_UP_S
            return is_warm and faults.current is None and clients.are_current

        while await self._wait(is_whole, plan.patience_s) and not is_over():
            if not (count := len(faults.ended)):
                self._begun()
            if not plan.command:
                await self._wait(lambda: bool(faults.current) or is_over())
                continue
            await self._cause_fault()
            if not await self._wait(
                lambda: bool(faults.current) or len(faults.ended) > count,
                SHOWS_S,
            ):
                self._give_up("the command has caused no fault that it could see")
        if not is_whole():
            why = (
                faults.last_sign if faults.current else "writes or watchers stood still"
            )
            self._give_up(
                f"the cluster was not back within {plan.patience_s:g} s: {why}"
            )

    async def _cause_fault(self) -> None:
        plan = self._plan
        words = filled(plan.command, self._faults.status)
        try:
            process = await asyncio.create_subprocess_exec(*words, stdout=sys.stderr)
        except OSError as error:
            raise Inconclusive(f"{words[0]}: {error.strerror}") from None
        try:
            if not await self._wait(
                lambda: process.returncode is not None, plan.patience_s
            ):
                self._give_up(f"the command ran for over {plan.patience_s:g} s")
            if process.returncode and not self._stopped.is_set():
                raise Inconclusive(f"the command exited with {process.returncode}")
        finally:
            with suppress(ProcessLookupError):
                process.terminate()

    async def _wait(self, is_done: Callable[[], bool], seconds: float = 1e9) -> bool:
        """Wait for ``is_done``. Return False on timeout, or if the user interrupts."""
        clients = self._clients
        until_s = clients.now_s() + seconds
        while not is_done():
            if clients.refusal:
                raise Inconclusive(f"the cluster refused a request ({clients.refusal})")
            if self._stopped.is_set() or clients.now_s() > until_s:
                return False
            await asyncio.sleep(LOOK_S)
            if clients.are_current and (fault := self._faults.end(clients.now_s())):
                self._show(len(self._faults.ended), fault)
        return True

    def _give_up(self, why: str) -> None:
        if not self._stopped.is_set():
            raise Inconclusive(why)


def filled(command: Sequence[str], status: Cluster) -> list[str]:
    """Put the leader's id and host into a command. Raises Inconclusive."""
    raft = "".join([one.raft for one in status.members if one.node_id == status.leader])
    host = raft.rpartition(":")[0].strip("[]")
    for mark, name in (("{leader}", status.leader or ""), ("{host}", host)):
        if any(mark in word for word in command) and not _IS_PLAIN(name):
            raise Inconclusive(f"{name!r} is no valid name for {mark}")
        command = [word.replace(mark, name) for word in command]
    return list(command)


def _result(clients: Clients, doubt: str, *, is_clean: bool) -> Result:
    writes, leases, faults = clients.writes, clients.leases, clients.faults
    lost, stale = (
        [
            f"the {kind} of {clients.written}-{n}"
            for n, kind in writes.missed(is_lost=one)
        ]
        for one in (True, False)
    )
    lost += [f"the registration of {one}" for one in leases.lost]
    early = [
        f"{one} expired within {after_s:.1f} s of a renewal for {LEASE_TTL_S:g} s"
        for one, after_s in leases.early
    ]
    found = {
        "Acknowledged writes that were lost": lost,
        "Writes that a consistent read has missed": stale,
        "Leases that expired although they were renewed": early,
    }
    checked = {
        "writes": writes.acknowledged,
        "consistent_reads": writes.reads,
        "renewals": leases.renewals,
    }
    counts = ", ".join(f"{n:,} {name.replace('_', ' ')}" for name, n in checked.items())
    nothing = f"no lost write, stale read or early expiry in {counts}"
    verdict: Literal["passed", "failed", "inconclusive"] = "passed"
    count = len(faults.ended)
    summary = f"Passed {count} fault{'s' * (count > 1)}: {nothing}."
    if broken := [f"{what}: {len(each):,}" for what, each in found.items() if each]:
        verdict, summary = "failed", f"FAILED. {'. '.join(broken)}."
    elif doubt:
        verdict = "inconclusive"
        summary = f"The drill has no verdict, as {doubt}. It found {nothing}."
    lost_writes, stale_reads, early_expiries = (
        Findings(len(each), each[:MAX_EXAMPLES]) for each in found.values()
    )
    return Result(
        verdict, summary, [*faults.ended, *filter(None, [faults.current])],
        lost_writes, stale_reads, early_expiries, checked,
        faults.overall.write_pause_seconds, faults.overall.failed_lookups, is_clean,
    )  # fmt: skip
