"""Runs the leader election on behalf of a program, and writes its role file.

    follower --granted--> leader --lost--> follower --expiry passed: released--> ...

Even after losing the lock, the program may go on acting as the leader until the expiry
time that it last read from its role file. So the election's lock is released only after
that time, or when all processes of the program are gone.
"""

import asyncio
import signal
import time
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from registry.client.errors import RegistryError
from registry.client.locking.lock import Lock
from registry.client.signals import DEPARTURES
from registry.commands.connect.supervising.guarded import GuardedProgram, why_lost
from registry.commands.connect.supervising.program import tell
from registry.commands.connect.supervising.role_file import RoleFile
from registry.commands.connect.supervising.watchdog import now_s
from registry.state.locks.limits import ELECTION_PREFIX

if TYPE_CHECKING:
    from registry.client import Registered
    from registry.client.locking.contender import Contender
    from registry.client.locking.locks import Locks

# The shortest TTL of an election. The expiry time in the role file is rounded down to
# whole seconds. With a shorter TTL, that time could pass before the next renewal.
MIN_TTL_S = 5.0
# The pause before the next try, after the registry has refused our request for the
# lock, or after a write of the role file has failed.
RETRY_S = 5.0
# The time from SIGTERM to SIGKILL for processes that a program leaves behind.
LEFTOVERS_S = 2.0


@dataclass(frozen=True, slots=True)
class Terms:
    """The options of ``--elect``."""

    file: RoleFile
    ttl_s: float
    # Sent to the program at each change of its role.
    signal: int | None
    stops_at_loss: bool


class Election:
    """Takes part in a service's leader election for one program.

    ``has_stopped_it`` is True if we stopped the program because it lost the leadership.
    """

    def __init__(self, name: str, program: GuardedProgram, terms: Terms) -> None:
        self.has_stopped_it = False
        self._name = name
        self._program = program
        self._terms = terms
        self._contender: Contender | None = None
        # The lock with which the program last became the leader.
        self._lock: Lock | None = None
        self._lost = asyncio.Event()
        self._is_leader = False
        # The expiry that was last written to the role file, on the clock of ``now_s``.
        self._expires_s = 0.0
        self._last_problem = ""

    async def run(self, locks: Locks, me: Registered) -> None:
        """Take part in the election until the program ends, then release the lock."""
        campaign = asyncio.create_task(self._campaign(locks, me))
        either: list[asyncio.Future[Any]] = [campaign, self._program.ended]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        finally:
            # With --stop-at-loss, if the lock is lost, record that we stopped the
            # program, even if this process sent it no signal. Our watchdog process may
            # have killed the program while this process was suspended.
            if self._terms.stops_at_loss and self._lock and not self._lock.is_held:
                self.has_stopped_it = True
            campaign.cancel()
            await asyncio.wait([campaign])
            if self._contender is not None:
                self._contender.lose("the program has ended")
            self._step_down()
            await self.end_program()
            if self._contender is not None and not self._program.has_survivors:
                await self._contender.release()
        if not campaign.cancelled():
            campaign.result()

    async def end_program(self) -> None:
        """End any processes that the program has left running."""
        self._program.terminate()
        await self._program.end(within_s=LEFTOVERS_S)

    async def _campaign(self, locks: Locks, me: Registered) -> None:
        while True:
            self._lost.clear()
            self._contender = contender = locks.contender(
                ELECTION_PREFIX + self._name,
                ttl_s=self._terms.ttl_s,
                service_id=me.service_id,
                on_change=self._on_change,
            )
            pause_s = RETRY_S
            try:
                # Write the role file first: an instance must not win the election if
                # that file cannot be written.
                self._terms.file.write_follower()
                lock = await contender.acquire()
            except OSError as error:
                self._report(self._unwritable(error))
            except RegistryError as error:
                self._report(str(error))
            else:
                self._on_change(lock)
                if self._is_leader:
                    pause_s = 0.0
                    await self._lead(lock)
            await asyncio.sleep(self._expires_s - now_s())
            await contender.release()
            await asyncio.sleep(pause_s)

    async def _lead(self, lock: Lock) -> None:
        self._lock, self._last_problem = lock, ""
        tell(f"this instance leads {self._name}, with the fence {lock.fence}")
        await self._lost.wait()
        # Find out whether the instance is shutting down. A graceful shutdown first
        # takes the instance off the list, which ends its leadership, and sends SIGTERM
        # to the program later. So during a shutdown, losing the leadership is expected.
        is_leaving = DEPARTURES.holds_signal or self._has_got_sigterm()
        if not self._terms.stops_at_loss:
            if not is_leaving:
                tell(f"{why_lost(lock)}; this instance is a follower")
            return
        # If the instance is shutting down, give it time to finish its drain before we
        # stop the program. But wait only until the expiry time of its leadership. After
        # this wait, the program still gets the full time between SIGTERM and SIGKILL.
        if is_leaving:
            await asyncio.sleep(self._expires_s - now_s())
        if not (is_leaving and self._has_got_sigterm()):
            self.has_stopped_it = True
            self._program.terminate()
            tell(f"{why_lost(lock)}; stopping {self._program.command[0]}")
        await self._program.end()
        # Wait until ``run`` cancels this task and releases the lock.
        await asyncio.Future()

    def _has_got_sigterm(self) -> bool:
        return signal.SIGTERM in self._program.received

    def _on_change(self, lock: Lock) -> None:
        # Read the wall clock before the lock's remaining time. If this process pauses
        # between the two reads, the expiry that we write is too early, never too late.
        at_s = time.time()
        valid_for_s = lock.valid_for_s
        if not valid_for_s:
            self._step_down()
            self._lost.set()
            return
        try:
            self._terms.file.write_leader(lock.fence, at_s + valid_for_s)
        except OSError as error:
            assert self._contender is not None
            if not self._is_leader:
                self._report(self._unwritable(error))
            self._contender.lose(self._unwritable(error))
            return
        self._expires_s = now_s() + valid_for_s
        if self._terms.stops_at_loss:
            self._program.bind_to(lock)
        if not self._is_leader:
            self._become(is_leader=True)

    def _step_down(self) -> None:
        if self._is_leader:
            # If the write fails, the program still stops leading at the expiry time
            # that the role file already holds.
            with suppress(OSError):
                self._terms.file.write_follower()
            self._become(is_leader=False)

    def _become(self, *, is_leader: bool) -> None:
        self._is_leader = is_leader
        if self._terms.signal is not None:
            self._program.send(self._terms.signal)

    def _unwritable(self, error: OSError) -> str:
        return f"{self._terms.file.path} cannot be written: {error.strerror}"

    def _report(self, problem: str) -> None:
        if problem != self._last_problem:
            self._last_problem = problem
            tell(
                f"this instance cannot lead {self._name}: {problem}. It stays a"
                " follower, and keeps trying"
            )
