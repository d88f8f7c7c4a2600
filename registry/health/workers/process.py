"""The leader's handle for one worker process, from start until it is reaped."""

import asyncio
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from math import ceil
from typing import NamedTuple, Protocol

import orjson
import structlog

from registry.health.probes.prober import MAX_KEPT
from registry.health.probes.resolver import Resolver
from registry.health.standing_orders import StandingOrders
from registry.health.workers.messages import (
    Instructions,
    Order,
    Report,
    framed,
    receive,
)
from registry.ports import ProbeResult, ProbeTarget

# A worker is killed after SILENT_TICKS without a report, or after STARTING_TICKS if it
# is still starting. The time is counted in the leader's own ticks, so that a stalled
# leader does not blame its workers.
TICK_S = 0.25
SILENT_TICKS, STARTING_TICKS = 8, 120
# The leader processes a worker's results in slices, one slice per iteration of the
# event loop. A slice has SLICE results. It grows to HURRIED_SLICE results once the
# worker's report is more than HURRY_AFTER_S old.
SLICE, HURRIED_SLICE, HURRY_AFTER_S = 16, 256, 0.02
# When a worker repeats a check by itself, a pass is cheap for the leader to process.
# This many such passes cost the same as one ordinary result.
PASSES_PER_RESULT = 4
REAP_EACH_S = 0.01
# The workers' nice increment. If CPU is short, a worker gets a third as much CPU as its
# leader. The leader must have priority: if it starved, there would be an election, and
# the next leader would start workers again.
NICER = 5
MAX_TRACEBACK_CHARS = 2_000

Answer = asyncio.Future[ProbeResult]

log = structlog.get_logger()


class Program(NamedTuple):
    """How to start a worker.

    The worker's stdin is a socket, and ``setup`` is the first data that is sent on it.
    """

    command: list[str]
    environment: dict[str, str]
    setup: bytes


class Pool(Protocol):
    """What a worker needs from its pool."""

    standing: StandingOrders | None
    room: int

    def share_out(self) -> None:
        """Update the set of ready workers, and divide the work among them.

        A worker calls this when its ``is_ready`` may have changed.
        """

    def recover(self, number: int, target: ProbeTarget, answer: Answer) -> None:
        """Take over a probe that a worker has lost."""

    def count_use(self, cpu_s: float, work: int) -> None:
        """Add a worker's report to the pool's measurement of the load.

        ``cpu_s`` is the CPU time that the worker has used. ``work`` is the estimated
        cost (``ProbeTarget.work``) of the probes that the worker started by itself.
        """


class WorkerProcess:
    """Starts one worker process, sends it probes, and reads its reports.

    Invariant: each probe gets its result, is cancelled, or is passed to
    ``Pool.recover``.
    """

    def __init__(self, resolver: Resolver, pool: Pool) -> None:
        self._loop = asyncio.get_running_loop()
        self._resolver, self._pool = resolver, pool
        self._probes: dict[int, tuple[ProbeTarget, Answer]] = {}
        self._unsent: list[tuple[int, ProbeTarget]] = []
        self._instructions = Instructions()
        self._will_send = False
        self._writer: asyncio.StreamWriter
        self._ticks_left = STARTING_TICKS
        # Why the worker failed, if more is known than its exit code.
        self._reason = ""
        self.pid = 0
        self.is_ready = self.is_leaving = False
        self.kept_share, self.max_kept_tls = 1.0, MAX_KEPT
        self.lag_s, self.repeating, self.has_room = 0.0, 0, False
        # Each message to the worker carries the cached DNS answers for the hosts of its
        # probes. The next message must also carry the answers for these hosts.
        self.unsent_hosts: list[str] = []

    def probe(self, number: int, target: ProbeTarget) -> Answer:
        """Queue a probe for the worker.

        All probes of one iteration of the event loop are sent in one message.
        """
        self._send_soon()
        answer = self._loop.create_future()
        self._unsent.append((number, target))
        self._probes[number] = target, answer
        return answer

    def instructions(self) -> Instructions:
        """Return the ``Instructions`` of the next message, to be filled in."""
        self._send_soon()
        return self._instructions

    def end_orders(self) -> None:
        """Make the worker stop repeating checks, and discard unsent instructions."""
        self._instructions = Instructions(ends_all=True)
        self._send_soon()

    def retire(self) -> None:
        """Give the worker no more probes, and let it end after its current ones."""
        if self.is_ready:
            # Close this worker's idle connections. Some servers serve one connection at
            # a time, so an idle connection would block the worker that takes over.
            self.kept_share = 0.0
            self._send([])
        self.is_ready, self.is_leaving = False, True
        self._ticks_left = min(self._ticks_left, SILENT_TICKS)
        self._pool.share_out()

    async def run(self, program: Program) -> str:
        """Run the process until it ends, and return why. Cancelling kills it."""
        with ExitStack() as opened:
            try:
                with ExitStack() as theirs:
                    reader, self._writer, stdin = await _connect(opened, theirs)
                    lines, _, output = await _connect(opened, theirs)
                    process = _spawn(program, stdin, output)
            except OSError as error:
                return f"it cannot be started: {error}"
            self.pid = process.pid
            with suppress(OSError):
                os.setpriority(os.PRIO_PROCESS, self.pid, os.nice(0) + NICER)
            try:
                self._writer.write(program.setup)
                await self._monitor(reader, lines)
            finally:
                process.kill()
                self.is_ready = False
                self._pool.share_out()
                for number, probe in self._probes.items():
                    self._pool.recover(number, *probe)
                while (code := process.poll()) is None:
                    await asyncio.sleep(REAP_EACH_S)
        ended = f"signal {-code}" if code < 0 else f"exit code {code}"
        return f"it ended with {ended}. {self._reason}".strip()

    async def _monitor(
        self, reader: asyncio.StreamReader, lines: asyncio.StreamReader
    ) -> None:
        """Return when the worker has ended or hangs."""
        reading = [
            asyncio.create_task(self._take_reports(reader)),
            asyncio.create_task(self._relay_log(lines)),
        ]
        try:
            while self._ticks_left:
                self._ticks_left -= 1
                _, unfinished = await asyncio.wait(reading, timeout=TICK_S)
                if not unfinished:
                    return
                self._send(self._drop_cancelled())
                if self.is_leaving and not self._probes:
                    self._writer.close()
            self._reason = "It did not answer, so it was killed"
        finally:
            for task in reading:
                task.cancel()

    def _drop_cancelled(self) -> list[int]:
        """Remove and return the probes that were cancelled.

        Polling for them costs less than a callback for each probe.
        """
        numbers = [n for n, (_, answer) in self._probes.items() if answer.done()]
        for number in numbers:
            del self._probes[number]
        return numbers

    def _send_soon(self) -> None:
        if not self._will_send:
            self._will_send = True
            self._loop.call_soon(self._send, [])

    def _send(self, cancelled: list[int]) -> None:
        probes, self._unsent, self._will_send = self._unsent, [], False
        standing, self._instructions = self._instructions, Instructions()
        standing.room = ceil(self._pool.room * self.kept_share)
        if not self._writer.is_closing():
            names = self._resolver.known(target.host for _, target in probes)
            names |= self._resolver.known(one.target.host for one in standing.orders)
            names |= self._resolver.known(self.unsent_hosts)
            self.unsent_hosts = []
            share, max_tls = self.kept_share, self.max_kept_tls
            order = Order(probes, cancelled, names, share, max_tls, standing)
            self._writer.write(framed(order))

    async def _take_reports(self, reader: asyncio.StreamReader) -> None:
        with suppress(EOFError, OSError):
            report = await receive(reader, Report)
            self.is_ready = not self.is_leaving
            self._pool.share_out()
            while True:
                self.lag_s, self._ticks_left = report.lag_s, SILENT_TICKS
                self.repeating = report.standing.repeating
                self.has_room = report.standing.has_room
                self._pool.count_use(report.cpu_s, report.standing.work)
                self._resolver.learn(report.names)
                await self._hand_over(report)
                report = await receive(reader, Report)

    async def _hand_over(self, report: Report) -> None:
        in_slices, progress = partial(self._in_slices, report.sent_s), report.standing
        await in_slices(report.results, self._take_results)
        if (standing := self._pool.standing) is not None:
            standing.share_room()
            await in_slices(progress.passes, standing.take_passes, PASSES_PER_RESULT)
            await in_slices(progress.returned, standing.take_back)

    async def _in_slices[T](
        self,
        sent_s: float,
        items: list[T],
        take: Callable[[list[T]], None],
        factor: int = 1,
    ) -> None:
        while items:
            is_late = time.monotonic() - sent_s > HURRY_AFTER_S
            count = factor * (HURRIED_SLICE if is_late else SLICE)
            take(items[:count])
            del items[:count]
            self._ticks_left = SILENT_TICKS
            if items:
                await asyncio.sleep(0)

    def _take_results(self, results: list[tuple[int, ProbeResult | None]]) -> None:
        for number, result in results:
            if (probe := self._probes.pop(number, None)) is None:
                continue
            target, answer = probe
            if result is None:
                self._pool.recover(number, target, answer)
            elif not answer.done():
                answer.set_result(result)

    async def _relay_log(self, lines: asyncio.StreamReader) -> None:
        while not (lines.at_eof() or lines.exception()):
            line = b""
            try:
                line = await lines.readline()
                fields = orjson.loads(line)
                del fields["timestamp"], fields["service"]
                write = log.warning if fields.pop("level") == "warning" else log.error
                if text := fields.get("exception"):
                    fields["exception"] = text[-MAX_TRACEBACK_CHARS:]
                write(fields.pop("message"), worker=self.pid, **fields)
            except OSError, ValueError, LookupError, TypeError:
                # Not a structured log line. If Python crashes, its last line says why.
                self._reason = line.decode(errors="replace").strip() or self._reason


async def _connect(
    ours: ExitStack, theirs: ExitStack
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter, socket.socket]:
    """Return both ends of a new socket pair. Each stack closes its own end."""
    here, there = socket.socketpair()
    theirs.enter_context(there)
    reader, writer = await asyncio.open_connection(sock=here)
    ours.callback(writer.transport.abort)
    return reader, writer, there


def _spawn(
    program: Program, stdin: socket.socket, output: socket.socket
) -> subprocess.Popen[bytes]:
    """Start a worker process.

    This uses Popen, which calls vfork on Linux. uvloop would use fork, which copies the
    page tables for all the memory of the catalog.

    The worker starts with all signals blocked, so that it survives a TERM. systemd
    sends TERM to all processes of the service at once, but the checks must continue
    until the replica has transferred its leadership.

    The worker also gets its own process group. This helps if the replica dies while the
    worker is suspended: POSIX then sends SIGCONT to that group, so that the worker
    wakes up and can exit.
    """
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        return subprocess.Popen(
            program.command,
            env=program.environment,
            stdin=stdin.fileno(),
            stdout=output.fileno(),
            stderr=output.fileno(),
            process_group=0,
        )
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
