"""Plays cases with the prober of one version, on real sockets and in virtual time.

It is a process of its own, as it replaces the clock and the name server. The clock
moves only when neither the prober nor the server has anything to do. So a time-out
costs no time, and a busy machine causes none. `judge.play` starts it.
"""

import asyncio
import heapq
import itertools
import os
import socket
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import aiodns
import msgspec
import uvloop

import registry
from registry.health.networks import NetworkRules
from registry.health.probes.prober import TableProber, tls_context
from registry.model import NamedCheck
from registry.node import event_loop
from registry.ports import ProbeTarget
from tests.programs.probes.answers import OK
from tests.programs.probes.cases import HTTPS, TIMEOUT_S, Case, Outcome, Probe
from tests.programs.probes.server import DENIED, NAMES, Server

# No prober needs more turns of the loop to react to something.
TURNS = 24
FIELDS = (
    "passed",
    "cause",
    "is_unreachable",
    "is_inconclusive",
    "is_warning",
    "body",
    "wrong_status",
)


class VirtualTime:
    """Replaces the timers of an event loop."""

    def __init__(self):
        self.now_s, self._own_timers = 1000.0, []
        super().__init__()

    def time(self):
        return self.now_s

    def call_later(self, delay, callback, *arguments, context=None):
        return self.call_at(self.now_s + delay, callback, *arguments, context=context)

    def call_at(self, when, callback, *arguments, context=None):
        timer = asyncio.TimerHandle(when, callback, arguments, self, context)
        heapq.heappush(self._own_timers, timer)
        return timer

    def _timer_handle_cancelled(self, timer):
        pass

    async def getaddrinfo(self, host, port, **options):
        # uvloop would use a thread even for an address, and time would not wait for it.
        options["flags"] = socket.AI_NUMERICHOST
        return socket.getaddrinfo(host, port, **options)

    def advance(self, until_s):
        """Go to the next timer, but no further than ``until_s``."""
        timers = self._own_timers
        while timers and timers[0].when() <= until_s:
            if not (timer := heapq.heappop(timers)).cancelled():
                self.now_s = max(self.now_s, timer.when()) + 1e-6
                self.call_soon(lambda due=timer: due.cancelled() or due._run())
                return
        self.now_s = until_s


# 0.4.0 has no subclass of its own.
class Uvloop(VirtualTime, getattr(event_loop, "RepairedUvloop", uvloop.Loop)):
    pass


class Asyncio(VirtualTime, asyncio.SelectorEventLoop):
    pass


class NameTable:
    """Stands in for aiodns, which has a thread."""

    def __init__(self, **options):
        self._is_hosts_file = not options

    async def getaddrinfo(self, name, **_):
        if not self._is_hosts_file:
            name = name.removesuffix(".")  # A name server gets the same question.
        if name == "silent.test" and not self._is_hosts_file:
            await asyncio.Future()
        if name not in NAMES:
            raise aiodns.error.DNSError(aiodns.error.ARES_ENOTFOUND)
        nodes = [SimpleNamespace(ttl=60, addr=(one, 0)) for one in NAMES[name]]
        return SimpleNamespace(nodes=nodes)

    async def close(self):
        pass


class Player:
    def __init__(self, server, patience_s):
        self._server, self._patience_s = server, patience_s
        self._tls = {
            v: tls_context(verify=v, ca_file=server.ca_file) for v in (True, False)
        }
        self._loop, self._faults = asyncio.get_running_loop(), []
        self._loop.set_exception_handler(lambda _, why: self._faults.append(str(why)))

    async def play(self, case):
        descriptors = len(os.listdir("/dev/fd"))
        prober = TableProber(
            NetworkRules(allow=["127.0.0.0/28", "::1"], deny=["127.0.0.8/29"]),
            tls=self._tls[case.verifies],
            max_kept=case.max_kept,
            keep_body_from=case.keep_body_from,
        )
        if hasattr(prober, "kept"):
            # Some first connections get fewer uses, which would shift all that follow.
            prober.kept._first_uses = itertools.repeat(next(prober.kept._first_uses))
        if hasattr(prober, "trials"):
            # A trial's request would take the script of a probe. So all pass unasked.
            visit = sys.modules["registry.health.probes.http"]._Visit
            visit._keep_after_trial = lambda own, *given: own._keep(*given[-2:])
        outcomes = [await self._probe(prober, probe) for probe in case.probes]
        await self._run(1.0, asyncio.ensure_future(prober.close()))
        await self._run(1.0)
        if any(one.address == DENIED for one in self._server.connections):
            self._faults.append("connected to a denied address")
        if self._open_connections():
            self._faults.append("left a connection open")
        self._server.hang_up()
        await self._settle()
        if len(os.listdir("/dev/fd")) > descriptors:
            self._faults.append("left a descriptor open")
        if len(asyncio.all_tasks()) > 1:
            self._faults.append("left a task running")
        outcomes[-1].faults, self._faults = self._faults, []
        return outcomes

    async def _probe(self, prober, probe):
        server, began_s = self._server, self._loop.time()
        server.expect(probe)
        running = asyncio.ensure_future(prober.probe(self._target(probe)))
        if probe.cancel_after is not None:
            for _ in range(probe.cancel_after):
                await asyncio.sleep(0)
                server.step()
            running.cancel()
        await self._run(2 * TIMEOUT_S, running)
        took_s, result = self._loop.time() - began_s, {}
        if not running.done():
            self._faults.append("a probe did not end")
        elif not running.cancelled():
            result = {name: getattr(running.result(), name) for name in FIELDS}
            result["cause"] = server.without_ports(result["cause"])
        await self._run(probe.pause_s)
        return Outcome(
            result, round(took_s, 3), server.requests, self._open_connections()
        )

    def _target(self, probe):
        check = None
        if probe.check is not None:
            check = msgspec.convert({"id": "web", **probe.check}, NamedCheck)
        place = (probe.kind, probe.host, self._server.port, probe.path)
        return ProbeTarget(
            *place, TIMEOUT_S, probe.expected_status, check, probe.origin
        )

    def _open_connections(self):
        return sum(one.sock.fileno() >= 0 for one in self._server.connections)

    async def _run(self, for_s, until=None):
        ends_s = self._loop.time() + for_s
        while self._loop.time() < ends_s:
            await self._settle()
            if until is not None and until.done():
                return
            if not self._server.step():
                wakes_s = [one.wakes_s or ends_s for one in self._server.connections]
                self._loop.advance(min([ends_s, *wakes_s]))

    async def _settle(self):
        for _ in range(TURNS):
            if self._patience_s:
                time.sleep(self._patience_s)  # noqa: ASYNC251
            await asyncio.sleep(0)


async def play_all(cases, patience_s):
    with tempfile.TemporaryDirectory() as name, closing(Server(Path(name))) as server:
        # uvloop opens a spare descriptor with its first connection.
        player = Player(server, patience_s)
        await player.play(
            Case("warm up", [Probe([[OK]]), Probe([[OK]], "web.test", HTTPS)])
        )
        return [await player.play(case) for case in cases]


def main(tree, loop_name, patience_s):
    assert registry.__file__.startswith(tree), registry.__file__
    cases = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=list[Case])
    with closing({"uvloop": Uvloop, "asyncio": Asyncio}[loop_name]()) as loop:
        time.monotonic, aiodns.DNSResolver = loop.time, NameTable
        outcomes = loop.run_until_complete(play_all(cases, float(patience_s)))
    # With PYTHONUNBUFFERED, `sys.stdout` may write only a part.
    with open(sys.stdout.fileno(), "wb", closefd=False) as output:
        output.write(msgspec.msgpack.encode(outcomes))


if __name__ == "__main__":
    main(*sys.argv[1:])
